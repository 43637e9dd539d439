"""Compares the results of the TPC-H and TPC-DS queries in `squall sql` with those of DuckDB.

DuckDB's package supplies the queries and generates the data. It divides ints and sorts nulls as PostgreSQL does here.
Numbers must agree in ten digits, because DuckDB divides decimals as floats. Rows may differ in their order only
if they agree in the leading keys of ORDER BY that are result columns.
"""

import csv
import io
import math
import os
import re
import subprocess
import sys
from collections import deque
from decimal import Decimal
from functools import partial
from pathlib import Path

import duckdb

from harness.options import Options, base_parser, parse, positive_int

GENERATORS = {"tpch": "dbgen", "tpcds": "dsdgen"}
TYPES = {"BIGINT": "int", "INTEGER": "int", "VARCHAR": "text"}
SORT_KEY = re.compile(r'\s*(\w+\.)?"?(?P<name>\w+)"?(\s+(asc|desc|nulls|first|last|limit\s+\d+))*[\s;]*')

# At these scales, no result of TPC-H is empty, and 9 of TPC-DS are. At scale 1, one of TPC-DS is.
SCALES = {"tpch": 0.1, "tpcds": 0.5}

Row = tuple[object, ...]


def generate(suite: str, scale: float, folder: Path) -> None:
    """Writes a database, and a file for each table."""
    with duckdb.connect(str(folder / "data.duckdb")) as database:
        database.execute(f"CALL {GENERATORS[suite]}(sf = {scale})")

        for (table,) in database.execute("SHOW TABLES").fetchall():
            database.table(table).write_parquet(str(folder / f"{table}.parquet"))


def declare(database: duckdb.DuckDBPyConnection, query: str) -> str:
    """Returns a pipeline with the tables and columns that a query names.

    A source validates every declared field, so the other columns would take most of the time, and hide slow plans.
    """
    words = set(re.findall(r"\w+", query.lower()))
    tables = [table for (table,) in database.execute("SHOW TABLES").fetchall() if table in words]

    text = 'name = "tpc"\n'
    for table in tables:
        columns = database.execute(f"DESCRIBE {table}").fetchall()
        named = [column for column in columns if column[0] in words] or columns
        fields = ", ".join(f'{name} = "{TYPES.get(kind, kind.lower())}"' for name, kind, *_ in named)
        text += f'[spout.{table}]\ntype = "file"\npath = "{table}.parquet"\nfields = {{ {fields} }}\n'

    return text + f'[sink.out]\ntype = "stdout"\ninput = "{tables[0]}"\n'


def child_cpu_seconds() -> float:
    times = os.times()
    return times.children_user + times.children_system


def is_same(text: str, value: object) -> bool:
    if isinstance(value, (float, Decimal)) and text:
        return math.isclose(float(text), float(value), rel_tol=1e-10, abs_tol=1e-12)
    if isinstance(value, int) and text:
        return Decimal(text) == value
    return text == ("" if value is None else str(value))


def order_columns(query: str, names: list[str]) -> list[int]:
    """Returns the positions of the leading keys of the outermost ORDER BY that name a result column."""
    _, found, clause = query.lower().rpartition("order by")
    if not found or clause.count("(") != clause.count(")"):
        return []

    positions = {name.lower(): index for index, name in enumerate(names) if names.count(name) == 1}
    positions |= {str(index + 1): index for index in range(len(names))}

    columns = []
    for key in clause.split(","):
        match = SORT_KEY.fullmatch(key)
        if not match or match["name"] not in positions:
            break
        columns.append(positions[match["name"]])
    return columns


def difference(actual: list[list[str]], expected: list[Row], order: list[int]) -> str | None:
    """Describes the first difference between two results that are sorted by the columns `order`."""
    if len(actual) != len(expected):
        return f"{len(actual)} rows instead of {len(expected)}"

    rest = deque(expected)
    for number, (row, peer) in enumerate(zip(actual, expected, strict=True), 1):
        if len(row) != len(peer) or not all(is_same(row[column], peer[column]) for column in order):
            return f"row {number} is {row} instead of {peer}"

        # The search passes only rows with the same sort key.
        found = next((index for index, it in enumerate(rest) if all(map(is_same, row, it))), None)
        if found is None:
            return f"row {number} is {row} instead of {rest[0]}"
        del rest[found]
    return None


def check(options: Options, folder: Path, query: str, expected: list[Row], order: list[int]) -> str | None:
    """Runs a query, and describes its failure if it has one."""
    command = [str(options.squall), "sql", "--with", "tables.toml", "-o", "csv", "--", query]
    try:
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=options.timeout, check=False)
    except subprocess.TimeoutExpired:
        return "timed out"

    if done.returncode != 0:
        return " ".join(done.stderr.split())[:300]
    return difference([row or [""] for row in csv.reader(io.StringIO(done.stdout))][1:], expected, order)


def main() -> None:
    parser = base_parser("tpc", __doc__)
    parser.add_argument("--scale", type=float, help=f"the scale factor (default: {SCALES})")
    parser.add_argument("--timeout", metavar="S", type=positive_int, default=600, help="limit for one query")
    parser.add_argument("--only", nargs="+", default=list(GENERATORS), help="suites, or queries such as tpcds-41")
    options = parse(parser)

    failures = 0
    print("| Query | Rows | CPU-s | Result |\n|---|---|---|---|")
    for suite in (it for it in GENERATORS if any(name.startswith(it) for name in options.only)):
        scale = options.scale or SCALES[suite]
        folder = options.cache.entry(suite, [str(scale)], partial(generate, suite, scale))
        database = duckdb.connect(str(folder / "data.duckdb"), read_only=True)
        database.execute("SET integer_division = true; SET default_null_order = 'nulls_last_on_asc_first_on_desc'")

        for number, query in database.execute(f"SELECT query_nr, query FROM {suite}_queries()").fetchall():
            if suite not in options.only and f"{suite}-{number}" not in options.only:
                continue

            expected = database.execute(query).fetchall()
            order = order_columns(query, [name for name, *_ in database.description or []])
            (folder / "tables.toml").write_text(declare(database, query))

            start = child_cpu_seconds()
            failure = check(options, folder, query, expected, order)
            seconds = child_cpu_seconds() - start

            failures += failure is not None
            print(f"| {suite}-{number} | {len(expected)} | {seconds:.1f} | {failure or 'equal'} |", flush=True)

    sys.exit(f"error: {failures} queries differ" if failures else None)


if __name__ == "__main__":
    main()
