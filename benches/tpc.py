"""Compares the results of the TPC-H and TPC-DS queries in `squall sql` with those of DuckDB.

DuckDB's package supplies the queries and generates the data. It divides ints and sorts nulls as PostgreSQL does here.
Numbers must agree in ten digits, because DuckDB divides decimals as floats. Rows are compared in any order.
"""

import csv
import io
import math
import subprocess
import sys
import time
from decimal import Decimal
from functools import partial
from pathlib import Path

import duckdb

from harness.options import Options, base_parser, parse, positive_int

GENERATORS = {"tpch": "dbgen", "tpcds": "dsdgen"}
TYPES = {"BIGINT": "int", "INTEGER": "int", "VARCHAR": "text"}

Row = tuple[object, ...]


def generate(suite: str, scale: float, folder: Path) -> None:
    """Writes a database, a file for each table, and a pipeline that declares them."""
    text = f'name = "{suite}"\n'
    with duckdb.connect(str(folder / "data.duckdb")) as database:
        database.execute(f"CALL {GENERATORS[suite]}(sf = {scale})")

        for (table,) in database.execute("SHOW TABLES").fetchall():
            database.table(table).write_parquet(str(folder / f"{table}.parquet"))
            columns = database.execute(f"DESCRIBE {table}").fetchall()
            fields = ", ".join(f'{name} = "{TYPES.get(kind, kind.lower())}"' for name, kind, *_ in columns)
            text += f'[spout.{table}]\ntype = "file"\npath = "{table}.parquet"\nfields = {{ {fields} }}\n'

    (folder / "tables.toml").write_text(text + '[sink.out]\ntype = "stdout"\ninput = "customer"\n')


def is_same(text: str, value: object) -> bool:
    if isinstance(value, (float, Decimal)) and text:
        return math.isclose(float(text), float(value), rel_tol=1e-10, abs_tol=1e-12)
    if isinstance(value, int) and text:
        return Decimal(text) == value
    return text == ("" if value is None else str(value))


def difference(actual: list[list[str]], expected: list[Row]) -> str | None:
    """Describes the first difference between two results."""
    if len(actual) != len(expected):
        return f"{len(actual)} rows instead of {len(expected)}"

    rest = list(expected)
    for row in actual:
        found = next((it for it in rest if len(it) == len(row) and all(map(is_same, row, it))), None)
        if found is None:
            return f"{row} instead of {rest[0]}"
        rest.remove(found)
    return None


def check(options: Options, folder: Path, query: str, expected: list[Row]) -> str | None:
    """Runs a query, and describes its failure if it has one."""
    command = [str(options.squall), "sql", "--with", "tables.toml", "-o", "csv", "--", query]
    try:
        done = subprocess.run(command, cwd=folder, capture_output=True, text=True, timeout=options.timeout, check=False)
    except subprocess.TimeoutExpired:
        return "timed out"

    if done.returncode != 0:
        return " ".join(done.stderr.split())[:300]
    return difference([row or [""] for row in csv.reader(io.StringIO(done.stdout))][1:], expected)


def main() -> None:
    parser = base_parser("tpc", __doc__)
    parser.add_argument("--scale", type=float, default=1.0, help="the scale factor (default: %(default)s)")
    parser.add_argument("--timeout", metavar="S", type=positive_int, default=600, help="limit for one query")
    parser.add_argument("--only", nargs="+", default=list(GENERATORS), help="suites, or queries such as tpcds-41")
    options = parse(parser)

    failures = 0
    print("| Query | Rows | Seconds | Result |\n|---|---|---|---|")
    for suite in (it for it in GENERATORS if any(name.startswith(it) for name in options.only)):
        folder = options.cache.entry(suite, [str(options.scale)], partial(generate, suite, options.scale))
        database = duckdb.connect(str(folder / "data.duckdb"), read_only=True)
        database.execute("SET integer_division = true; SET default_null_order = 'nulls_last_on_asc_first_on_desc'")

        for number, query in database.execute(f"SELECT query_nr, query FROM {suite}_queries()").fetchall():
            if suite not in options.only and f"{suite}-{number}" not in options.only:
                continue

            expected = database.execute(query).fetchall()
            start = time.monotonic()
            failure = check(options, folder, query, expected)
            seconds = time.monotonic() - start

            failures += failure is not None
            print(f"| {suite}-{number} | {len(expected)} | {seconds:.1f} | {failure or 'equal'} |", flush=True)

    sys.exit(f"error: {failures} queries differ" if failures else None)


if __name__ == "__main__":
    main()
