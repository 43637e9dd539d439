"""Runs a query as a DuckDB batch query, over the fields that its topology declares.

Usage: with_duckdb.py QUERY DATA OUTPUT
"""

import os
import re
import sys
import tomllib
from pathlib import Path

import duckdb

HERE = Path(__file__).parent
TYPES = {"int": "BIGINT", "text": "VARCHAR", "timestamp": "TIMESTAMP"}


def main() -> None:
    query, data, output = sys.argv[1:]
    config = {
        "autoinstall_known_extensions": False,
        "preserve_insertion_order": False,
        "threads": len(os.sched_getaffinity(0)),
    }
    db = duckdb.connect(config=config)

    topology = tomllib.loads((HERE / "topologies" / f"{query}.toml").read_text())
    for name, source in (topology["spout"] | topology.get("table", {})).items():
        columns = {field: TYPES[kind] for field, kind in source["fields"].items()}
        db.read_json(f"{data}/{name}.jsonl", format="newline_delimited", columns=columns).create_view(name)

    queries = dict(re.findall(r"^-- (q\d+)\n(.*?);", (HERE / "oracle.sql").read_text(), re.MULTILINE | re.DOTALL))
    target = output.replace("'", "''")
    db.execute(f"COPY ({queries[query]}) TO '{target}' (FORMAT json)")


if __name__ == "__main__":
    main()
