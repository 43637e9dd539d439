"""Prepares the input of the pipeline jobs and their expected output."""

import sys
from pathlib import Path

from harness.cache import DUCKDB, Cache
from harness.process import Command, prepare

HERE = Path(__file__).parent
JOBS = ["etl", "window"]
EVENTS_FILE = "events.jsonl"


def duckdb_command(cache: Cache, *args: str | Path) -> Command:
    """Returns the command that runs `with_duckdb.py`."""
    return [cache.python(DUCKDB), HERE / "with_duckdb.py", *args]


def dataset(cache: Cache, events: int, seed: int) -> Path:
    """Returns a folder with the events, and with the expected output of each job in `JOB.jsonl`."""

    def build(folder: Path) -> None:
        with open(folder / EVENTS_FILE, "wb") as file:
            prepare([sys.executable, HERE / "generate.py", str(events), str(seed)], folder, stdout=file)
        for job in JOBS:
            prepare(duckdb_command(cache, "run", job, EVENTS_FILE, f"{job}.jsonl"), folder)

    return cache.entry(f"pipeline-{events}-{seed}", [HERE / "generate.py", HERE / "with_duckdb.py", DUCKDB], build)
