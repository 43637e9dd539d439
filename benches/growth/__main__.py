"""Runs each operator at N and 10 N rows, with many keys and with one, without and with checkpoints.

Fails if a query fails, or if ten times the rows cost more than 15 times the CPU. Times exclude start-up.
"""

import itertools
import json
import re
import shutil
import sys
from pathlib import Path

from growth.data import dataset
from growth.queries import QUERIES
from harness import process
from harness.options import Options, new_parser, parse, positive_int
from harness.report import CPU, figure, print_row, print_table

STREAMS = Path(__file__).with_name("streams.toml")
FACTOR = 10
MAX_RATIO = 15
ROWS_PER_KEY = 10
STARTUP_ROWS = 20
MODES = ["plain", "checkpoints"]
RESULT = re.compile(r'"r": ?[1-9]')

LIVE_PIPELINE = """
name = "growth"
params = {{ input = "rows.csv" }}
bolt.q = {{ sql = {sql} }}
sink.out = {{ type = "stdout", input = "q", format = "{format}" }}

{inputs}
"""
SECTION = re.compile(r"^\[(?:spout|table|bolt)\.(\w+)\]\n(?:.+\n)+", re.MULTILINE)


def inputs_of(sql: str) -> str:
    """Returns the sections of `streams.toml` that a query reads, because a pipeline runs all its components."""
    text = sql
    sections = []
    # Each section follows its input.
    for section in reversed(list(SECTION.finditer(STREAMS.read_text()))):
        if re.search(rf"\b{section[1]}\b", text):
            sections.append(section[0])
            text += section[0]
    return "\n".join(sections)


def arguments(name: str, has_state: bool, rows: int, file: Path, folder: Path) -> process.Command:
    """Returns the arguments that run a query. If possible, it prints only a summary, so that output costs nothing."""
    reads_each_row = name.startswith("each-")
    sql = QUERIES[name].format(tenth=rows // 10)
    if not reads_each_row:
        sql = f"SELECT count(r) AS r FROM ({sql})"

    if not has_state and not reads_each_row and not name.startswith("live-"):
        return ["sql", "-o", "json", "--with", STREAMS, f"--param=input={file}", sql]

    output = "json" if reads_each_row else "debezium-json"
    pipeline = folder / "live.toml"
    pipeline.write_text(LIVE_PIPELINE.format(sql=json.dumps(sql), format=output, inputs=inputs_of(sql)))
    state = [f"--state={folder / 'state'}"] if has_state else []
    return ["run", pipeline, f"--param=input={file}", *state]


def run(options: Options, name: str, has_state: bool, rows: int, keys: int) -> process.Cost:
    """Runs a query once."""
    folder = options.cache.run_folder("growth")
    file = dataset(options, rows, keys)
    command: process.Command = [options.squall, *arguments(name, has_state, rows, file, folder)]
    try:
        with process.start(command, folder, options.timeout) as running:
            cost = running.wait()
    except process.RunError as error:
        raise process.RunError(f"{error} at {rows:,} rows (see {folder})") from error

    if not RESULT.search((folder / "log").read_text()):
        raise process.RunError(f"no result at {rows:,} rows (see {folder})")

    shutil.rmtree(folder)
    return cost


def compare(options: Options, name: str, has_state: bool, has_many_keys: bool) -> tuple[list[str], bool]:
    """Returns the cells of a query's row in the report, and whether it has passed."""

    def cheapest(rows: int) -> process.Cost:
        keys = max(rows // ROWS_PER_KEY, 1) if has_many_keys else 1
        return min((run(options, name, has_state, rows, keys) for _ in range(options.rounds)), key=CPU)

    try:
        startup, small, large = map(cheapest, [STARTUP_ROWS, options.events, FACTOR * options.events])
    except process.RunError as error:
        return ["", "", str(error), ""], False

    small_seconds = small.cpu_seconds - startup.cpu_seconds
    large_seconds = large.cpu_seconds - startup.cpu_seconds

    # A difference that is small beside the start-up is mostly noise, so it gives only a lower bound.
    floor = startup.cpu_seconds / 2
    ratio = large_seconds / max(small_seconds, floor)
    shown = f"{'at least ' if small_seconds < floor else ''}{figure(ratio)}{' (too high)' if ratio > MAX_RATIO else ''}"

    return [f"{small_seconds:.3f}", f"{large_seconds:.3f}", shown, f"{large.peak_mib:.0f}"], ratio <= MAX_RATIO


def main() -> None:
    parser = new_parser("growth", __doc__, events=50_000)
    parser.set_defaults(timeout=60)
    add = parser.add_argument
    add("--rounds", metavar="N", type=positive_int, default=3, help="take the least of N runs (default: %(default)s)")
    add("--only", metavar="PREFIX", nargs="+", default=[""], help="run the queries whose names begin like this")
    add("--keys", nargs="+", choices=["many", "one"], default=["many", "one"], help="default: both")
    add("--modes", nargs="+", choices=MODES, default=MODES, help="without and with --state; default: both")
    options = parse(parser)

    for prefix in options.only:
        if not any(name.startswith(prefix) for name in QUERIES):
            parser.error(f"no query begins with {prefix}; the queries are {', '.join(QUERIES)}")

    print(f"N = {options.events:,}; {options.cores} core(s); the least of {options.rounds} run(s).")
    print_table(["query", "mode", "keys", "CPU-s at N", "CPU-s at 10 N", "ratio", "peak MiB at 10 N"], [])
    failed = []
    for name in (name for name in QUERIES if name.startswith(tuple(options.only))):
        for mode, keys in itertools.product(options.modes, options.keys):
            cells, has_passed = compare(options, name, mode == "checkpoints", keys == "many")
            print_row([name, mode, keys, *cells])
            if not has_passed:
                failed.append(f"{name} ({mode}, {keys})")

    if failed:
        sys.exit(f"failed: {', '.join(failed)}")


if __name__ == "__main__":
    main()
