"""Runs everyday queries in Squall and in DuckDB, and compares answers and CPU times.

Squall runs each query in `squall sql`, and as a pipeline with `--state`. Its times include start-up, and DuckDB's do not.
The format `kafka` is a topic of Avro messages. DuckDB then reads CSV, and the broker's time is not counted.
"""

import json
import re
import shutil
import sys
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import geometric_mean, median

from everyday import topic
from everyday.answers import Row, is_same, read_changes, read_rows
from everyday.queries import QUERIES, TUNED, UNSEEN
from harness import process
from harness.cache import DUCKDB, preload
from harness.options import Options, add_pairing, new_parser, parse
from harness.report import figure, print_row, print_table

SCRIPT = Path(__file__).with_name("with_duckdb.py")
FORMATS = ["parquet", "csv", "jsonl", "kafka"]
MODES = ["sql", "state"]
# The divisor of `--events` for each size.
SIZES = {"small": 10, "large": 1}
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
    sizes: list[str]


@dataclass(frozen=True)
class Inputs:
    """The file of each table. If there is a topic, Squall reads that instead of the file of `sales`."""

    files: dict[str, Path]
    sales: topic.Topic | None = None


def dataset(options: Options, rows: int) -> Path:
    def build(folder: Path) -> None:
        command = [SCRIPT, "generate", str(rows), str(options.seed)]
        process.prepare([options.cache.python(DUCKDB), *map(str, command)], folder)

    return options.cache.entry(f"everyday-{rows}-{options.seed}", [SCRIPT, DUCKDB], build)


def fields_of(table: str) -> str:
    return "{ " + ", ".join(f'{field} = "{kind}"' for field, kind in FIELDS[table].items()) + " }"


@contextmanager
def inputs_of(options: Options, data: Path, form: str) -> Iterator[Inputs]:
    files = {table: data / f"{table}.{'csv' if form == 'kafka' else form}" for table in FIELDS}
    preload(files["sales"])
    if form != "kafka":
        yield Inputs(files)
        return

    with topic.serve(options, data / "sales.parquet", fields_of("sales")) as sales:
        yield Inputs(files, sales)


def pipeline(sql: str, inputs: Inputs) -> str:
    """Returns a pipeline file that declares all fields of the query's inputs. The small one is a lookup table."""
    lines = ['name = "everyday"', f"bolt.result.sql = {json.dumps(sql)}"]
    lines.append('sink.out = { type = "file", input = "result", path = "out.jsonl", format = "debezium-json" }')
    for _, name in TABLE.findall(sql):
        # Release 0.5.0, as a baseline, cannot load a lookup table from Parquet.
        path = inputs.files[name] if name == "sales" else inputs.files[name].with_suffix(".csv")
        place = f'type = "file", path = {json.dumps(str(path))}'
        if name == "sales" and inputs.sales:
            place = f"{inputs.sales.options()}, bounded = true"

        section = "source" if name == "sales" else "table"
        lines.append(f"{section}.{name} = {{ {place}, fields = {fields_of(name)} }}")
    return "\n".join(lines)


def with_paths(sql: str, inputs: Inputs) -> str:
    def replace(match: re.Match[str]) -> str:
        place = inputs.sales if match[2] == "sales" and inputs.sales else inputs.files[match[2]]
        quoted = str(place).replace("'", "''")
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
        query = with_paths(sql, Inputs(files))
        process.run([options.cache.python(DUCKDB), SCRIPT, "query", query], folder, options.timeout)
        return float((folder / "cpu").read_text()), read_rows(folder / "log")

    return run(options, work)


def run_squall(options: Options, binary: Path, mode: str, sql: str, inputs: Inputs) -> Outcome:
    def work(folder: Path) -> Outcome:
        if mode == "sql":
            cost = process.run([binary, "sql", "-o", "json", with_paths(sql, inputs)], folder, options.timeout)
            return cost.cpu_seconds, read_rows(folder / "log")

        (folder / "everyday.toml").write_text(pipeline(sql, inputs))
        cost = process.run([binary, "run", "everyday.toml", "--state=state"], folder, options.timeout)
        return cost.cpu_seconds, read_changes(folder / "out.jsonl")

    return run(options, work)


def compare(options: Selection, name: str, inputs: Inputs) -> tuple[float, dict[str, float]]:
    """Returns DuckDB's CPU time, and Squall's ratio to it in each column of the report. All are medians."""
    binaries = {"": options.squall} | ({"baseline ": options.baseline} if options.baseline else {})
    peer_times = []
    ratios = defaultdict(list)
    for _ in range(options.rounds):
        peer_time, expected = run_duckdb(options, QUERIES[name], inputs.files)
        peer_times.append(peer_time)
        for label, binary in binaries.items():
            for mode in options.modes:
                own_time, actual = run_squall(options, binary, mode, QUERIES[name], inputs)
                if not is_same(actual, expected):
                    sys.exit(f"wrong: {name} ({label}{mode}) gives {actual[:3]}, but DuckDB gives {expected[:3]}")
                ratios[label + mode].append(own_time / peer_time)
    return median(peer_times), {column: median(values) for column, values in ratios.items()}


def measure(options: Selection, rows: int) -> None:
    """Runs the selected queries over this many rows, and prints the results."""
    data = dataset(options, rows)
    names = [name for chosen in options.queries for name in GROUPS.get(chosen, [chosen])]
    columns = [*options.modes, *(f"baseline {mode}" for mode in options.modes if options.baseline)]
    print(f"\nCPU time as a multiple of DuckDB's, over {rows:,} rows; medians of {options.rounds} round(s).")
    print_table(["Query", "Format", "DuckDB, CPU-s", *columns], [])

    summary = defaultdict(list)
    for form in options.formats:
        with inputs_of(options, data, form) as inputs:
            for name in names:
                peer_time, ratios = compare(options, name, inputs)
                print_row([name, form, figure(peer_time), *(figure(ratios[column]) for column in columns)])
                for part in [form, "all"]:
                    summary["tuned" if name in TUNED else "unseen", part].append(ratios)

    lines = []
    for (group, part), results in sorted(summary.items()):
        by_column = [[ratios[column] for ratios in results] for column in columns]
        lines.append([group, part, *(f"{figure(geometric_mean(it))}; {figure(max(it))}" for it in by_column)])
    print_table(["Queries", "Format", *(f"{column}: geometric mean; worst" for column in columns)], lines)


def main() -> None:
    parser = new_parser("everyday", __doc__, events=3_000_000)
    add_pairing(parser)
    add = parser.add_argument
    add("--queries", metavar="NAME", nargs="+", choices=[*GROUPS, *QUERIES], default=[*GROUPS], help="default: all")
    add("--formats", nargs="+", choices=FORMATS, default=FORMATS, help="default: all")
    add("--modes", nargs="+", choices=MODES, default=MODES, help="default: both")
    add("--sizes", nargs="+", choices=SIZES, default=[*SIZES], help="--events rows, or a tenth; default: both")
    options = Selection(**vars(parse(parser)))

    for size in options.sizes:
        measure(options, options.events // SIZES[size])


if __name__ == "__main__":
    main()
