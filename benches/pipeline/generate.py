"""Writes ad events as JSON lines to stdout. Usage: generate.py EVENTS SEED"""

import functools
import random
import sys
import time
import uuid
from collections.abc import Iterator

START_MS = 1_767_225_600_000  # 2026-01-01T00:00:00Z
EVENTS_PER_MS = 10
DISORDER_MS = 2_000  # Exclusive, so that no event is late with a watermark delay of 2 s.
AD_TYPES = ["banner", "modal", "sponsored-search", "mail", "mobile"]
EVENT_TYPES = ["view", "click", "purchase"]


@functools.lru_cache(maxsize=8)
def format_second(second: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(second))


def events(count: int, seed: int) -> Iterator[str]:
    rng = random.Random(seed)

    def ids(length: int) -> list[str]:
        return [str(uuid.UUID(int=rng.getrandbits(128), version=4)) for _ in range(length)]

    def pick(items: list[str]) -> str:
        return items[int(rng.random() * len(items))]

    ads, pages, users = ids(1_000), ids(10_000), ids(100_000)
    addresses = [f"198.18.{n >> 8}.{n & 255}" for n in range(1 << 16)]
    for n in range(count):
        second, ms = divmod(START_MS + n // EVENTS_PER_MS + int(rng.random() * DISORDER_MS), 1000)
        yield (
            f'{{"user_id":"{pick(users)}","page_id":"{pick(pages)}","ad_id":"{pick(ads)}",'
            f'"ad_type":"{pick(AD_TYPES)}","event_type":"{pick(EVENT_TYPES)}",'
            f'"event_time":"{format_second(second)}.{ms:03}Z","ip_address":"{pick(addresses)}"}}\n'
        )


if __name__ == "__main__":
    sys.stdout.writelines(events(int(sys.argv[1]), int(sys.argv[2])))
