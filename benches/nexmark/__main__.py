"""Runs the Nexmark queries on Squall and Flink, checks each final result against DuckDB, and times them."""

import re
from pathlib import Path

from harness import flink
from harness.cache import DUCKDB
from harness.options import new_parser, parse_comparison
from harness.process import Command, prepare
from harness.suite import Suite

HERE = Path(__file__).parent
QUERIES = [f"q{number}" for number in range(24)]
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


class Nexmark(Suite):
    def dataset(self, events: int) -> Path:
        cache, seed, script = self.options.cache, self.options.seed, HERE / "generate.py"

        def build(folder: Path) -> None:
            prepare([cache.python(DUCKDB), script, str(events), str(seed)], folder)

        return cache.entry(f"nexmark-{events}-{seed}", [script, DUCKDB], build)

    def input_param(self, data: Path) -> str:
        return f"data={data}"

    def peer_supports(self, engine: str, job: str) -> bool:
        return job in FLINK_QUERIES

    def peer_command(self, engine: str, job: str, data: Path, output: Path) -> Command:
        kind, query = FLINK_QUERIES[job]
        tables = FLINK_TABLES.format(**{table: flink.file_table(data / f"{table}.jsonl") for table in TABLES})
        partitions = "PARTITIONED BY (bid_day, bid_hour)" if kind == "partitioned" else ""
        sink = flink.file_table(output, "debezium-json" if kind == "changes" else "json")
        script = f"{tables}CREATE TABLE results {partitions} {sink} AS {query}"
        return flink.command(self.options, engine, output.parent, script, MINI_BATCHES)

    def check_command(self, job: str, data: Path, output: Path) -> Command:
        cache, script = self.options.cache, HERE / "oracle.py"

        def build(folder: Path) -> None:
            prepare([cache.python(DUCKDB), script, "expect", job, data, "rows.parquet"], folder)

        expected = cache.entry(f"{data.name}-{job}", [script, HERE / "oracle.sql"], build) / "rows.parquet"
        return [cache.python(DUCKDB), script, "check", job, expected, output]


def main() -> None:
    parser = new_parser("nexmark", __doc__, events=100_000)
    parser.add_argument(
        "--queries", dest="jobs", nargs="+", choices=QUERIES, default=QUERIES, metavar="qN", help="default: q0 to q23"
    )
    options = parse_comparison(parser, peers=flink.ENGINES, default_peers=[], rounds=0, heap="2g")
    Nexmark(options, HERE / "topologies", [f"{table}.jsonl" for table in TABLES]).run()


if __name__ == "__main__":
    main()
