"""The input, the expected output and the Flink version of each Nexmark query."""

import re
from collections.abc import Callable
from functools import partial
from pathlib import Path

from harness import flink
from harness.cache import DUCKDB
from harness.options import Options
from harness.process import Command, prepare
from harness.suite import Suite

HERE = Path(__file__).parent
TABLES = ["person", "auction", "bid", "labels"]
MINI_BATCHES = {
    "table.exec.mini-batch.enabled": "true",
    "table.exec.mini-batch.allow-latency": "2s",
    "table.exec.mini-batch.size": "50000",
}


def read_flink_sql() -> tuple[str, dict[str, tuple[str, str]]]:
    """Returns the table definitions in `flink.sql`, and the kind of output and the SQL of each query.

    A line `-- qN [KIND]` starts a query. KIND is `changes` for an updating result, or `partitioned` for hourly folders.
    """
    tables, *parts = re.split(r"^-- (q\d+) ?(\w*)\n", (HERE / "flink.sql").read_text(), flags=re.MULTILINE)
    return tables, {name: (kind, sql) for name, kind, sql in zip(parts[::3], parts[1::3], parts[2::3], strict=True)}


FLINK_TABLES, FLINK_QUERIES = read_flink_sql()


def flink_script(query: str, source: Callable[[str], str], sink: Callable[[str], str]) -> str:
    """Returns the script of a query. `source` maps a table to its `WITH` clause, and `sink` maps a format to one."""
    kind, select = FLINK_QUERIES[query]
    tables = FLINK_TABLES.format(**{table: source(table) for table in TABLES})
    partitions = "PARTITIONED BY (bid_day, bid_hour)" if kind == "partitioned" else ""
    encoding = "debezium-json" if kind == "changes" else "json"
    return f"{tables}CREATE TABLE results {partitions} {sink(encoding)} AS {select}"


class Nexmark(Suite):
    def __init__(self, options: Options) -> None:
        super().__init__(options, HERE / "topologies", [f"{table}.jsonl" for table in TABLES])

    def dataset(self, events: int) -> Path:
        cache, seed, script = self.options.cache, self.options.seed, HERE / "generate.py"

        def build(folder: Path) -> None:
            prepare([cache.python(DUCKDB), script, str(events), str(seed)], folder)

        return cache.entry(f"nexmark-{events}-{seed}", [script, DUCKDB], build)

    def input_param(self, data: Path) -> str:
        return f"data={data}"

    def peer_supports(self, engine: str, job: str) -> bool:
        return engine == "duckdb" or job in FLINK_QUERIES

    def peer_command(self, engine: str, job: str, data: Path, output: Path) -> Command:
        if engine == "duckdb":
            return [self.options.cache.python(DUCKDB), HERE / "with_duckdb.py", job, data, output]

        script = flink_script(
            job, lambda table: flink.file_table(data / f"{table}.jsonl"), partial(flink.file_table, output)
        )
        return flink.command(self.options, engine, output.parent, script, MINI_BATCHES)

    def check_command(self, job: str, data: Path, output: Path) -> Command:
        cache, script = self.options.cache, HERE / "oracle.py"

        def build(folder: Path) -> None:
            prepare([cache.python(DUCKDB), script, "expect", job, data, "rows.parquet"], folder)

        expected = cache.entry(f"{data.name}-{job}", [script, HERE / "oracle.sql"], build) / "rows.parquet"
        return [cache.python(DUCKDB), script, "check", job, expected, output]
