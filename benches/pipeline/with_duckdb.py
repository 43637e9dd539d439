"""Runs a job as a DuckDB batch query, or compares another engine's output with that query's.

Usage: with_duckdb.py run JOB INPUT OUTPUT
       with_duckdb.py check JOB EXPECTED OUTPUT
"""

import os
import sys
from pathlib import Path

import duckdb

QUERIES = {
    "etl": "SELECT ad_id, event_time, upper(ad_type) AS ad_type FROM events WHERE event_type = 'view'",
    "window": """SELECT ad_id, time_bucket(INTERVAL 10 SECOND, event_time::TIMESTAMP) AS window_start,
                        count(*) AS views
                 FROM events WHERE event_type = 'view' GROUP BY ALL""",
}
INPUT_COLUMNS = dict.fromkeys(["ad_id", "ad_type", "event_type", "event_time"], "VARCHAR")
OUTPUT_COLUMNS = {
    "etl": {"ad_id": "VARCHAR", "event_time": "TIMESTAMPTZ", "ad_type": "VARCHAR"},
    "window": {"ad_id": "VARCHAR", "window_start": "TIMESTAMPTZ", "views": "BIGINT"},
}


def quote(path: Path) -> str:
    return "'" + str(path).replace("'", "''") + "'"


def create_view(db: duckdb.DuckDBPyConnection, name: str, path: Path, columns: dict[str, str]) -> None:
    """Creates a view of a file, or of the files in a folder that are not hidden."""
    files = [file for file in [path, *path.rglob("[!._]*")] if file.is_file()]
    if not files:
        sys.exit(f"no file at {path}")
    db.execute(f"""CREATE VIEW {name} AS FROM read_json([{", ".join(map(quote, files))}],
                   format = 'newline_delimited', columns = {columns})""")


def run(db: duckdb.DuckDBPyConnection, job: str, source: Path, output: Path) -> None:
    create_view(db, "events", source, INPUT_COLUMNS)
    db.execute(f"COPY ({QUERIES[job]}) TO {quote(output)} (FORMAT json)")


def check(db: duckdb.DuckDBPyConnection, job: str, expected: Path, output: Path) -> None:
    """Exits with an error unless both have the same rows, in any order. Times without a zone are in UTC."""
    db.execute("SET TimeZone = 'UTC'")
    create_view(db, "expected", expected, OUTPUT_COLUMNS[job])
    create_view(db, "actual", output, OUTPUT_COLUMNS[job])
    missing, extra = db.execute("""
        SELECT sum(greatest(balance, 0)), sum(greatest(-balance, 0)) FROM (
            SELECT * EXCLUDE (n), sum(n) AS balance
            FROM (SELECT *, 1 AS n FROM expected UNION ALL SELECT *, -1 FROM actual) GROUP BY ALL)
    """).fetchall()[0]
    if missing or extra:
        sys.exit(f"{missing} rows missing, {extra} extra")


def main() -> None:
    action, job, source, output = sys.argv[1:]
    config = {
        "autoinstall_known_extensions": False,
        "preserve_insertion_order": False,
        "threads": len(os.sched_getaffinity(0)),
    }
    {"run": run, "check": check}[action](duckdb.connect(config=config), job, Path(source), Path(output))


if __name__ == "__main__":
    main()
