"""Computes the expected result of a query with DuckDB, or compares an engine's output with it.

Usage: oracle.py expect QUERY DATA EXPECTED
       oracle.py check QUERY EXPECTED OUTPUT

Only the final result is compared. An output holds either plain rows, or Debezium changes in which each `after` adds a
row and each `before` removes one.
"""

import json
import re
import sys
from pathlib import Path

import duckdb

# If one of these updating queries writes plain rows, the last row of each key is its result.
KEYS = {
    "q4": "category",
    "q15": "bid_day",
    "q16": "channel, bid_day",
    "q17": "auction, bid_day",
    "q18": "auction, bidder",
}


def expect(db: duckdb.DuckDBPyConnection, query: str, data: Path, expected: Path) -> None:
    for table in ["person", "auction", "bid", "labels"]:
        rows = db.read_json(str(data / f"{table}.jsonl"), format="newline_delimited", timestamp_format="none")
        columns = (f"{name}::TIMESTAMP AS {name}" if name in ("ts", "expires") else name for name in rows.columns)
        rows.select(", ".join(columns)).create_view(table)
    text = Path(__file__).with_name("oracle.sql").read_text()
    queries = dict(re.findall(r"^-- (q\d+)\n(.*?);", text, re.MULTILINE | re.DOTALL))
    db.sql(queries[query]).write_parquet(str(expected))


def output_files(output: Path) -> list[str]:
    """Returns the files at or below `output` that are neither empty nor hidden."""
    files = [output, *(path for path in output.rglob("[!._]*") if not path.parent.name.startswith("."))]
    return sorted(str(path) for path in files if path.is_file() and path.stat().st_size)


def weighted_rows(query: str, has_changes: bool) -> str:
    """Returns SQL for the rows of the view `output`, with a weight `n` of 1 to add a row or -1 to remove it."""
    if has_changes:
        return """SELECT unnest(image), n
                  FROM (SELECT unnest(["after", "before"]) AS image, unnest([1, -1]) AS n FROM output)
                  WHERE image IS NOT NULL"""
    if query in KEYS:
        return f"""SELECT * EXCLUDE (line), 1 AS n FROM (SELECT *, row_number() OVER () AS line FROM output)
                   QUALIFY line = max(line) OVER (PARTITION BY {KEYS[query]})"""
    if query == "q12":
        # Its windows use processing time, so only each bidder's total is deterministic.
        return "SELECT bidder, sum(bids) AS bids, 1 AS n FROM output GROUP BY bidder"
    return "SELECT *, 1 AS n FROM output"


def check(db: duckdb.DuckDBPyConnection, query: str, expected: Path, output: Path) -> None:
    """Exits with an error unless the output results in the expected rows, in any order."""
    rows = db.read_parquet(str(expected))
    rows.create_view("expected")
    types = {
        name: str(kind).replace("TIMESTAMP", "TIMESTAMPTZ") for name, kind in zip(rows.columns, rows.types, strict=True)
    }
    files = output_files(output)
    if not files:
        sys.exit(f"no output; {len(rows)} rows missing" if len(rows) else None)
    with open(files[0]) as first:
        has_changes = "op" in json.loads(first.readline())
    struct = "STRUCT(" + ", ".join(f"{name} {kind}" for name, kind in types.items()) + ")"
    columns = {"before": struct, "after": struct} if has_changes else types
    db.read_json(files, format="newline_delimited", columns=columns).create_view("output")

    # Floats are compared to a thousandth. The offset keeps round values away from a rounding boundary.
    values = ", ".join(
        f"floor({name} * 1000 + 0.318)" if kind == "DOUBLE" else f"{name}::{kind}" for name, kind in types.items()
    )
    both = f"""SELECT row({values}) AS r, 1 AS n FROM expected
               UNION ALL SELECT row({values}), -n FROM ({weighted_rows(query, has_changes)})"""
    # Equal results cancel out in a sum of 64-bit hashes, which needs no memory. The outer hash mixes the columns' bits.
    if not any(db.execute(f"SELECT sum(n), sum(n * hash(hash(r))::HUGEINT) FROM ({both})").fetchall()[0]):
        return
    missing, extra = db.execute(f"""
        SELECT sum(greatest(balance, 0)), sum(greatest(-balance, 0))
        FROM (SELECT sum(n) AS balance FROM ({both}) GROUP BY r)
    """).fetchall()[0]
    if missing or extra:
        sys.exit(f"{missing} of {len(rows)} rows missing, {extra} extra")


def main() -> None:
    action, query, source, target = sys.argv[1:]
    db = duckdb.connect(config={"autoinstall_known_extensions": False})
    db.execute("SET TimeZone = 'UTC'")
    {"expect": expect, "check": check}[action](db, query, Path(source), Path(target))


if __name__ == "__main__":
    main()
