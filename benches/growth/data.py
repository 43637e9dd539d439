"""Generates rows with a chosen number of keys."""

import random
from datetime import UTC, datetime, timedelta
from pathlib import Path

from harness.options import Options

START = datetime(2026, 1, 1, tzinfo=UTC)


def dataset(options: Options, rows: int, keys: int) -> Path:
    """Returns a CSV file with one row per second. A key's rows are adjacent, and `v` is a permutation of `id`."""

    def build(folder: Path) -> None:
        values = random.Random(options.seed).sample(range(rows), rows)
        with (folder / "rows.csv").open("w") as file:
            file.write("id,k,v,x,price,at\n")
            for row, value in enumerate(values):
                at = (START + timedelta(seconds=row)).isoformat()
                file.write(f"{row},{row * keys // rows},{value},{value * 0.7:.1f},{value / 100:.2f},{at}\n")

    return options.cache.entry(f"rows-{rows}-{keys}-{options.seed}", [Path(__file__)], build) / "rows.csv"
