"""Writes the input of the `sql` benchmark, or answers a query with DuckDB.

Usage: adhoc_duckdb.py generate ROWS SEED FILE
       adhoc_duckdb.py query SQL
"""

import json
import os
import sys

import duckdb

TRIPS = """
    SELECT strftime(TIMESTAMP '2026-01-01' + to_seconds(i // 4), '%Y-%m-%d %H:%M:%S') AS pickup,
           1 + r % 6 AS passengers,
           (r // 7 % 2000) / 100 AS distance,
           (250 + r // 11 % 6000) / 100 AS fare,
           (r // 13 % 1500) / 100 AS tip,
           ['yellow', 'green'][(1 + r // 17 % 2)::INT] AS color,
           ['credit card', 'cash', 'voucher', 'app'][(1 + r // 19 % 4)::INT] AS payment,
           'Pickup zone ' || r // 23 % 260 AS pickup_zone,
           'Dropoff zone ' || r // 29 % 260 AS dropoff_zone
    FROM (SELECT i, (hash(i, {seed}) >> 1)::BIGINT AS r FROM range({rows}) AS t(i))
"""


def main() -> None:
    db = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": len(os.sched_getaffinity(0))})
    db.execute("SET enable_progress_bar = false")
    match sys.argv[1:]:
        case ["generate", rows, seed, file]:
            kind = "csv" if file.endswith(".csv") else "json"
            db.execute(f"COPY ({TRIPS.format(rows=int(rows), seed=int(seed))}) TO '{file}' (FORMAT {kind})")
        case ["query", sql]:
            result = db.execute(sql)
            names = [column[0] for column in result.description]
            for row in result.fetchall():
                print(json.dumps(dict(zip(names, row, strict=True))))
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
