"""Pipes events through the `etl` job, and prints Squall's peak memory and the time until its first row."""

import shutil
import sys
import threading
import time
from contextlib import suppress
from pathlib import Path
from typing import IO

from harness import process
from harness.options import Options, new_parser, parse, positive_int
from harness.report import spread
from pipeline.data import EVENTS_FILE, HERE, dataset


def feed(pipe: IO[bytes], path: Path, repeat: int) -> None:
    # If Squall exits early, the caller reports its exit code.
    with suppress(BrokenPipeError), pipe:
        for _ in range(repeat):
            with path.open("rb") as file:
                shutil.copyfileobj(file, pipe)


def count_lines(file: IO[bytes]) -> int:
    return sum(chunk.count(b"\n") for chunk in iter(lambda: file.read(1 << 16), b""))


def measure(options: Options, events: Path, repeat: int, expected_rows: int) -> tuple[float, float]:
    """Returns the milliseconds from the start of the process to its first row, and its peak memory in MiB."""
    folder = options.cache.run_folder("stdio")
    command: process.Command = [options.squall, "run", HERE / "topologies/stdio.toml"]
    with process.start(command, folder, options.timeout, piped=True) as running:
        stdin, stdout = running.child.stdin, running.child.stdout
        assert stdin and stdout
        threading.Thread(target=feed, args=(stdin, events, repeat), daemon=True).start()
        first_row = stdout.readline()
        first_row_ms = (time.perf_counter() - running.started) * 1000
        rows = first_row.count(b"\n") + count_lines(stdout)
        try:
            cost = running.wait()
        except process.RunError as error:
            sys.exit(f"failed: {error} (see {folder})")
    if rows != expected_rows:
        sys.exit(f"wrong: expected {expected_rows} rows, got {rows} (see {folder})")
    shutil.rmtree(folder)
    return first_row_ms, cost.peak_mib


def main() -> None:
    parser = new_parser("stdio", __doc__, events=200_000)
    parser.add_argument("--repeat", metavar="N", type=positive_int, default=1, help="send the events N times")
    parser.add_argument("--rounds", metavar="N", type=positive_int, default=5, help="runs (default: %(default)s)")
    options = parse(parser)
    data = dataset(options.cache, options.events, options.seed)
    with open(data / "etl.jsonl", "rb") as expected:
        rows = count_lines(expected) * options.repeat
    runs = [measure(options, data / EVENTS_FILE, options.repeat, rows) for _ in range(options.rounds)]
    print(f"{options.events * options.repeat:,} events; median (min–max) of {options.rounds} rounds.")
    print("First row, ms:", spread([first_row_ms for first_row_ms, _ in runs]))
    print("Peak memory, MiB:", spread([peak_mib for _, peak_mib in runs]))


if __name__ == "__main__":
    main()
