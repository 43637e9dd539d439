"""Times a GROUP BY in `squall sql` and in DuckDB, checks its answer, and fails if a target is missed."""

import json
import math
import shutil
import sys
from pathlib import Path
from statistics import median

from harness import process
from harness.cache import DUCKDB
from harness.options import Options, new_parser, parse, positive_int
from harness.report import ratios, spread
from pipeline.data import HERE

QUERY = "SELECT payment, count(*) AS n, avg(tip) AS tip FROM '{}' GROUP BY ALL ORDER BY n DESC, payment"
SCRIPT = HERE / "adhoc_duckdb.py"
SMALL_ROWS = 6_000
# The targets: the time for a large file as a multiple of DuckDB's, and the time for a small file.
MAX_RATIO = 2.0
MAX_SMALL_SECONDS = 0.1

Answer = list[tuple[str, int, float]]


def dataset(options: Options, name: str, rows: int) -> Path:
    def build(folder: Path) -> None:
        process.prepare([options.cache.python(DUCKDB), SCRIPT, "generate", str(rows), str(options.seed), name], folder)

    return options.cache.entry(f"sql-{name}-{rows}-{options.seed}", [SCRIPT, DUCKDB], build) / name


def measure(options: Options, command: process.Command) -> tuple[float, Answer]:
    """Returns the seconds from the start of a process to its end, and the rows that it printed."""
    folder = options.cache.run_folder("sql")
    with process.start(command, folder, options.timeout) as running:
        try:
            cost = running.wait()
        except process.RunError as error:
            sys.exit(f"failed: {error} (see {folder})")
    rows = [json.loads(line) for line in (folder / "log").read_text().splitlines()]
    shutil.rmtree(folder)
    return cost.wall_seconds, [(row["payment"], row["n"], row["tip"]) for row in rows]


def is_same(a: Answer, b: Answer) -> bool:
    return len(a) == len(b) and all(x[:2] == y[:2] and math.isclose(x[2], y[2]) for x, y in zip(a, b, strict=True))


def compare(options: Options, file: Path) -> tuple[list[float], list[float]]:
    """Returns Squall's and DuckDB's times. A first round, which is not timed, fills the page cache."""
    sql = QUERY.format(str(file).replace("'", "''"))
    own_times, peer_times = [], []
    for _ in range(options.rounds + 1):
        peer_time, expected = measure(options, [options.cache.python(DUCKDB), SCRIPT, "query", sql])
        own_time, actual = measure(options, [options.squall, "sql", "-o", "json", sql])
        if not is_same(actual, expected):
            sys.exit(f"wrong: {file} gives {actual}, but DuckDB gives {expected}")
        own_times.append(own_time)
        peer_times.append(peer_time)
    return own_times[1:], peer_times[1:]


def main() -> None:
    parser = new_parser("sql", __doc__, events=12_000_000)
    parser.add_argument("--rounds", metavar="N", type=positive_int, default=3, help="runs (default: %(default)s)")
    options = parse(parser)
    # A JSON record is 2.2 times as long, so both large files have about the same size.
    files = [("trips.csv", options.events), ("trips.jsonl", int(options.events / 2.2)), ("small.csv", SMALL_ROWS)]
    print(f"Seconds, with start-up; median (min–max) of {options.rounds} rounds on {options.cores} core(s).\n")
    print("| File | MB | Squall | DuckDB | Ratio | Target |\n|---|---|---|---|---|---|")
    results = []
    for name, rows in files:
        file = dataset(options, name, rows)
        own, peer = compare(options, file)
        is_small = name == "small.csv"
        limit = MAX_SMALL_SECONDS if is_small else MAX_RATIO * median(peer)
        results.append(median(own) <= limit)
        target = f"{MAX_SMALL_SECONDS} s" if is_small else f"{MAX_RATIO}×"
        cells = [name, f"{file.stat().st_size / 1e6:.1f}", spread(own), spread(peer), ratios(own, peer)]
        print("|", " | ".join(cells), f"| {target}: {'met' if results[-1] else 'missed'} |", flush=True)
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
