"""Writes the input of the `everyday` benchmark, or answers a query with DuckDB.

Usage: with_duckdb.py generate ROWS SEED
       with_duckdb.py query SQL

A query prints its rows as JSON, and writes its CPU time to the file `cpu`. That time excludes Python's start-up.
"""

import json
import os
import sys
import time
from pathlib import Path

import duckdb

SALES = """
    SELECT i AS id,
           TIMESTAMP '2026-01-01' + to_seconds(i * 31000000 // {rows}) AS sold,
           DATE '2026-01-01' + (a % 365)::INT AS day,
           a // 365 % ({rows} // 10) AS customer,
           'visitor-' || b % ({rows} // 10) AS visitor,
           'Country ' || b // 1000003 % 40 AS country,
           c % 5000 AS product,
           (1 + c // 5000 % 9)::INT AS qty,
           ((100 + c // 50021 % 49900) / 100)::DECIMAL(10, 2) AS price,
           (d % 11 / 100)::DECIMAL(4, 2) AS discount,
           d // 11 % 1000003 / 977 AS weight,
           ['ordered', 'shipped', 'delivered', 'returned'][(1 + e % 4)::INT] AS status,
           e // 4 % 10 = 0 AS is_gift,
           'https://shop.example/' || ['garden', 'kitchen', 'toys', 'books', 'tools'][(1 + e // 40 % 5)::INT]
               || '/item-' || e // 200 % 1000000 AS url,
           CASE WHEN a // 1000000007 % 5 = 0 THEN 'note ' || b // 1000000007 % 1000 END AS note
    FROM (SELECT i, {random} FROM range({rows}) AS t(i))
"""
PRODUCTS = "SELECT i AS id, 'Product ' || i AS name, 'Category ' || i % 25 AS category FROM range(5000) AS t(i)"
FORMATS = {"csv": "csv", "jsonl": "json", "parquet": "parquet"}


def generate(db: duckdb.DuckDBPyConnection, rows: int, seed: int) -> None:
    random = ", ".join(f"(hash(hash(i, {seed}) // 3, '{name}') >> 1)::BIGINT AS {name}" for name in "abcde")
    for table, query in [("sales", SALES.format(rows=rows, random=random)), ("products", PRODUCTS)]:
        db.execute(f"CREATE TABLE {table} AS {query}")
        for extension, name in FORMATS.items():
            db.execute(f"COPY {table} TO '{table}.{extension}' (FORMAT {name})")


def answer(db: duckdb.DuckDBPyConnection, sql: str) -> None:
    start = time.process_time()
    result = db.execute(sql)
    rows = result.fetchall()
    Path("cpu").write_text(str(time.process_time() - start))

    names = [column[0] for column in result.description]
    for row in rows:
        print(json.dumps(dict(zip(names, row, strict=True)), default=str))


def main() -> None:
    db = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": len(os.sched_getaffinity(0))})
    db.execute("SET enable_progress_bar = false")
    match sys.argv[1:]:
        case ["generate", rows, seed]:
            generate(db, int(rows), int(seed))
        case ["query", sql]:
            answer(db, sql)
        case _:
            sys.exit(__doc__)


if __name__ == "__main__":
    main()
