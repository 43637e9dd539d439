"""Runs everyday queries over CSV, JSON and Parquet in Squall and in DuckDB, and compares answers and CPU times.

Squall runs each query in `squall sql`, and as a pipeline with `--state`. Its times include start-up, and DuckDB's do not.
"""

import json
import re
import shutil
import sys
from collections import defaultdict
from collections.abc import Callable
from pathlib import Path
from statistics import geometric_mean, median

from everyday.answers import Row, is_same, read_changes, read_rows
from everyday.queries import QUERIES, TUNED, UNSEEN
from harness import process
from harness.cache import DUCKDB, preload
from harness.options import Options, add_pairing, new_parser, parse
from harness.report import figure, print_row, print_table

SCRIPT = Path(__file__).with_name("with_duckdb.py")
FORMATS = ["parquet", "csv", "jsonl"]
MODES = ["sql", "state"]
GROUPS = {"tuned": TUNED, "unseen": UNSEEN}
FIELDS = {
    "sales": {
        "id": "int",
        "sold": "timestamp",
        "day": "date",
        "customer": "int",
        "visitor": "text",
        "country": "text",
        "product": "int",
        "qty": "int",
        "price": "decimal(10,2)",
        "discount": "decimal(4,2)",
        "weight": "float",
        "status": "text",
        "is_gift": "bool",
        "url": "text",
        "note": "text",
    },
    "products": {"id": "int", "name": "text", "category": "text"},
}
TABLE = re.compile(r"\b(FROM|JOIN) (sales|products)\b")

# The CPU time of a run, and its answer.
Outcome = tuple[float, list[Row]]


class Selection(Options):
    """The options that choose the runs."""

    queries: list[str]
    formats: list[str]
    modes: list[str]


def dataset(options: Options) -> Path:
    def build(folder: Path) -> None:
        command = [SCRIPT, "generate", str(options.events), str(options.seed)]
        process.prepare([options.cache.python(DUCKDB), *map(str, command)], folder)

    return options.cache.entry(f"everyday-{options.events}-{options.seed}", [SCRIPT, DUCKDB], build)


def pipeline(sql: str, files: dict[str, Path]) -> str:
    """Returns a pipeline file that declares all fields of the query's inputs. The small one is a lookup table."""
    lines = ['name = "everyday"', f"bolt.result.sql = {json.dumps(sql)}"]
    lines.append('sink.out = { type = "file", input = "result", path = "out.jsonl", format = "debezium-json" }')
    for _, name in TABLE.findall(sql):
        fields = ", ".join(f'{field} = "{kind}"' for field, kind in FIELDS[name].items())
        # Release 0.5.0, as a baseline, cannot load a lookup table from Parquet.
        path = files[name] if name == "sales" else files[name].with_suffix(".csv")
        section = "source" if name == "sales" else "table"
        lines.append(f'{section}.{name} = {{ type = "file", path = {json.dumps(str(path))}, fields = {{ {fields} }} }}')
    return "\n".join(lines)


def with_paths(sql: str, files: dict[str, Path]) -> str:
    def replace(match: re.Match[str]) -> str:
        quoted = str(files[match[2]]).replace("'", "''")
        return f"{match[1]} '{quoted}'"

    return TABLE.sub(replace, sql)


def run(options: Options, work: Callable[[Path], Outcome]) -> Outcome:
    """Calls `work` with an empty folder, which is kept only if a program fails."""
    folder = options.cache.run_folder("everyday")
    try:
        outcome = work(folder)
    except process.RunError as error:
        sys.exit(f"failed: {error} (see {folder})")
    shutil.rmtree(folder)
    return outcome


def run_duckdb(options: Options, sql: str, files: dict[str, Path]) -> Outcome:
    def work(folder: Path) -> Outcome:
        process.run([options.cache.python(DUCKDB), SCRIPT, "query", with_paths(sql, files)], folder, options.timeout)
        return float((folder / "cpu").read_text()), read_rows(folder / "log")

    return run(options, work)


def run_squall(options: Options, binary: Path, mode: str, sql: str, files: dict[str, Path]) -> Outcome:
    def work(folder: Path) -> Outcome:
        if mode == "sql":
            cost = process.run([binary, "sql", "-o", "json", with_paths(sql, files)], folder, options.timeout)
            return cost.cpu_seconds, read_rows(folder / "log")

        (folder / "everyday.toml").write_text(pipeline(sql, files))
        cost = process.run([binary, "run", "everyday.toml", "--state=state"], folder, options.timeout)
        return cost.cpu_seconds, read_changes(folder / "out.jsonl")

    return run(options, work)


def compare(options: Selection, name: str, files: dict[str, Path]) -> tuple[float, dict[str, float]]:
    """Returns DuckDB's CPU time, and Squall's ratio to it in each column of the report. All are medians."""
    binaries = {"": options.squall} | ({"baseline ": options.baseline} if options.baseline else {})
    peer_times = []
    ratios = defaultdict(list)
    for _ in range(options.rounds):
        peer_time, expected = run_duckdb(options, QUERIES[name], files)
        peer_times.append(peer_time)
        for label, binary in binaries.items():
            for mode in options.modes:
                own_time, actual = run_squall(options, binary, mode, QUERIES[name], files)
                if not is_same(actual, expected):
                    sys.exit(f"wrong: {name} ({label}{mode}) gives {actual[:3]}, but DuckDB gives {expected[:3]}")
                ratios[label + mode].append(own_time / peer_time)
    return median(peer_times), {column: median(values) for column, values in ratios.items()}


def main() -> None:
    parser = new_parser("everyday", __doc__, events=3_000_000)
    add_pairing(parser)
    add = parser.add_argument
    add("--queries", metavar="NAME", nargs="+", choices=[*GROUPS, *QUERIES], default=[*GROUPS], help="default: all")
    add("--formats", nargs="+", choices=FORMATS, default=FORMATS, help="default: all")
    add("--modes", nargs="+", choices=MODES, default=MODES, help="default: both")
    options = Selection(**vars(parse(parser)))

    data = dataset(options)
    names = [name for chosen in options.queries for name in GROUPS.get(chosen, [chosen])]
    columns = [*options.modes, *(f"baseline {mode}" for mode in options.modes if options.baseline)]
    print(f"CPU time as a multiple of DuckDB's, over {options.events:,} rows; medians of {options.rounds} round(s).")
    print_table(["Query", "Format", "DuckDB, CPU-s", *columns], [])

    summary = defaultdict(list)
    for extension in options.formats:
        files = {table: data / f"{table}.{extension}" for table in FIELDS}
        preload(files["sales"])
        for name in names:
            peer_time, ratios = compare(options, name, files)
            print_row([name, extension, figure(peer_time), *(figure(ratios[column]) for column in columns)])
            for part in [extension, "all"]:
                summary["tuned" if name in TUNED else "unseen", part].append(ratios)

    rows = []
    for (group, part), results in sorted(summary.items()):
        by_column = [[ratios[column] for ratios in results] for column in columns]
        rows.append([group, part, *(f"{figure(geometric_mean(it))}; {figure(max(it))}" for it in by_column)])
    print_table(["Queries", "Format", *(f"{column}: geometric mean; worst" for column in columns)], rows)


if __name__ == "__main__":
    main()
