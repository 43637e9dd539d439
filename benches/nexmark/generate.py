"""Writes person.jsonl, auction.jsonl, bid.jsonl and labels.jsonl to the current folder.

Usage: generate.py EVENTS SEED
"""

import random
import string
import sys

import duckdb

# Event i happens at millisecond i. Each run of 50 events has one person, three auctions and 46 bids.
# Every value is a hash of i, a salt and the seed, so the files do not depend on the number of threads.
SCRIPT = """
    CREATE MACRO pick(i, salt, n) AS (hash(hash(i) // 2 + (salt * 1000003 + {seed})::UBIGINT) % n::UBIGINT)::BIGINT;
    CREATE MACRO one_of(i, salt, words) AS words[1 + pick(i, salt, len(words))];
    CREATE MACRO letters(i, salt, shortest, longest) AS
        substr('{noise}', 1 + pick(i, salt + 50, 7500), shortest + pick(i, salt, longest - shortest + 1));
    CREATE MACRO clock(ms) AS strftime(TIMESTAMP '2026-01-01 23:59:00' + to_milliseconds(ms), '%Y-%m-%dT%H:%M:%S.%g');
    CREATE MACRO money(i, salt) AS round(10 ** (2 + pick(i, salt, 6000000) / 1e6))::BIGINT;
    -- One of the latest `n` ids, or of the next 10, which do not exist yet.
    CREATE MACRO recent(i, salt, newest, n) AS greatest(newest - n + 1, 0) + pick(i, salt, least(newest + 1, n) + 10);

    -- A tenth of the events are up to 3 s out of order.
    CREATE TABLE events AS SELECT i, i % 50 AS slot, i // 50 AS person, i // 50 * 3 + least(i % 50, 3) - 1 AS auction
        FROM range({events}) t(i) ORDER BY i + if(pick(i, 0, 10) = 0, pick(i, 1, 3000), 0), i;

    COPY (
        SELECT 1000 + person AS id,
            one_of(i, 2, ['Ada', 'Boris', 'Chen', 'Dalia', 'Emeka', 'Freya', 'Goran', 'Hana', 'Ines', 'Jun']) || ' ' ||
            one_of(i, 3, ['Okafor', 'Lindqvist', 'Moreau', 'Tanaka', 'Silva', 'Novak', 'Haddad', 'Reyes']) AS name,
            letters(i, 4, 3, 7) || '@example.com' AS email,
            printf('%016d', pick(i, 5, 1e16)) AS card,
            one_of(i, 6, ['Tucson', 'Fresno', 'Nampa', 'Eugene', 'Tacoma', 'Casper', 'Mesa', 'Salem']) AS city,
            one_of(i, 7, ['AZ', 'CA', 'ID', 'OR', 'WA', 'WY']) AS state,
            clock(i) AS ts, letters(i, 8, 110, 170) AS extra
        FROM events WHERE slot = 0
    ) TO 'person.jsonl' (FORMAT json);

    -- The hot seller, bidder and auction change after every 100 new ones. About 100 auctions are open at a time.
    COPY (
        SELECT 1000 + auction AS id, letters(i, 2, 3, 20) AS item, letters(i, 3, 3, 100) AS description,
            money(i, 4) AS first_bid, money(i, 4) + money(i, 5) AS reserve,
            clock(i) AS ts, clock(i + 1 + pick(i, 6, 3333)) AS expires,
            1000 + if(pick(i, 7, 4) > 0, person // 100 * 100, recent(i, 8, person, 1000)) AS seller,
            10 + pick(i, 9, 5) AS category, letters(i, 10, 310, 470) AS extra
        FROM events WHERE slot BETWEEN 1 AND 3
    ) TO 'auction.jsonl' (FORMAT json);

    -- Half of the bids come through four channels, the others through 10,000.
    COPY (
        SELECT 1000 + if(pick(i, 2, 2) > 0, auction // 100 * 100, recent(i, 3, auction, 100)) AS auction,
            1000 + if(pick(i, 4, 4) > 0, person // 100 * 100 + 1, recent(i, 5, person, 1000)) AS bidder,
            money(i, 6) AS price,
            if(c < 4, ['Apple', 'Google', 'Facebook', 'Baidu'][c + 1], 'channel-' || c) AS channel,
            concat_ws('/', 'https://www.example.com', letters(c, 7, 3, 5), letters(c, 8, 3, 5), letters(c, 9, 3, 5),
                'item.htm?query=1' || if(c >= 4 AND c % 10 > 0, '&channel_id=' || pick(c, 10, 2e9), '')) AS url,
            clock(i) AS ts, letters(i, 11, 54, 82) AS extra
        FROM (SELECT *, if(pick(i, 12, 2) > 0, pick(i, 13, 4), 4 + pick(i, 13, 10000)) AS c FROM events WHERE slot > 3)
    ) TO 'bid.jsonl' (FORMAT json);

    COPY (SELECT i AS id, i::TEXT AS label FROM range(10000) t(i)) TO 'labels.jsonl' (FORMAT json);
"""


def main() -> None:
    events, seed = map(int, sys.argv[1:])
    noise = "".join(random.Random(seed).choices(string.ascii_lowercase, k=8000))
    db = duckdb.connect(config={"autoinstall_known_extensions": False})
    db.execute(SCRIPT.format(events=events, seed=seed, noise=noise))


if __name__ == "__main__":
    main()
