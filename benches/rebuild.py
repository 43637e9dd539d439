"""Compares `squall run --state --rebuild` over a file's history with the first run, for a GROUP BY.

The edit doubles a sum. The totals of both runs are checked. Figures include start-up.
"""

import csv
import json
import shutil
import sys
from collections import Counter
from pathlib import Path

from growth.data import dataset
from harness import process
from harness.cache import preload
from harness.options import Options, new_parser, parse, positive_int
from harness.report import CPU, PEAK, WALL, print_table, ratios, spread

FEW_KEYS = 100
ROWS_PER_KEY = 2

# A key's last row in the output is its total.
PIPELINE = """
name = "rebuild"

[spout.rows]
type = "file"
path = {path}
fields = {{ v = "int" }}

[bolt.totals]
sql = "SELECT v % {keys} AS k, sum(v * {factor}) AS total FROM rows GROUP BY 1"

[sink.out]
type = "file"
input = "totals"
path = "totals.jsonl"
"""


def expected_totals(file: Path, keys: int, factor: int) -> dict[int, int]:
    totals: Counter[int] = Counter()
    with file.open() as lines:
        for row in csv.DictReader(lines):
            totals[int(row["v"]) % keys] += int(row["v"]) * factor
    return dict(totals)


def run(options: Options, folder: Path, keys: int, is_rebuild: bool) -> process.Cost:
    """Runs the first or the edited version in `folder`, and exits unless its totals are right."""
    file = dataset(options, options.events, 1)
    factor = 2 if is_rebuild else 1
    (folder / "rebuild.toml").write_text(PIPELINE.format(path=json.dumps(str(file)), keys=keys, factor=factor))
    preload(file)

    flags = ["--state", "state", *(["--rebuild"] if is_rebuild else [])]
    with process.start([options.squall, "run", "rebuild.toml", *flags], folder, options.timeout) as running:
        try:
            cost = running.wait()
        except process.RunError as error:
            sys.exit(f"failed: {error} (see {folder})")

    with (folder / "totals.jsonl").open() as lines:
        totals = {row["k"]: row["total"] for row in map(json.loads, lines)}
    if totals != expected_totals(file, keys, factor):
        sys.exit(f"wrong: the totals differ from those of the input (see {folder})")
    return cost


def compare(options: Options, keys: int) -> list[list[str]]:
    """Returns the report's rows for one number of keys."""
    firsts = []
    rebuilds = []
    for _ in range(options.rounds):
        folder = options.cache.run_folder("rebuild")
        firsts.append(run(options, folder, keys, is_rebuild=False))
        rebuilds.append(run(options, folder, keys, is_rebuild=True))
        shutil.rmtree(folder)

    def columns(costs: list[process.Cost]) -> list[list[float]]:
        rates = [[options.events / 1e6 / measure(cost) for cost in costs] for measure in (CPU, WALL)]
        return [*rates, [PEAK(cost) for cost in costs]]

    return [
        [f"{keys:,}", "first run", *map(spread, columns(firsts))],
        [f"{keys:,}", "rebuild", *map(spread, columns(rebuilds))],
        [f"{keys:,}", "rebuild / first run", *map(ratios, columns(rebuilds), columns(firsts))],
    ]


def main() -> None:
    parser = new_parser("rebuild", __doc__, events=4_000_000)
    parser.add_argument("--rounds", metavar="N", type=positive_int, default=3, help="runs (default: %(default)s)")
    options = parse(parser)

    rows = [row for keys in (FEW_KEYS, max(options.events // ROWS_PER_KEY, 1)) for row in compare(options, keys)]
    print(f"{options.events:,} rows, {options.cores} core(s); median (min–max) of {options.rounds} rounds.")
    print_table(["keys", "run", "M rows per CPU-s", "M rows/s", "peak MiB"], rows)


if __name__ == "__main__":
    main()
