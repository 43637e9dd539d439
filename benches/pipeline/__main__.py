"""Runs two file-to-file jobs on Squall and other engines, checks every output, and prints their cost."""

from pathlib import Path

from harness import flink
from harness.cache import BYTEWAX
from harness.options import new_parser, parse_comparison
from harness.process import Command
from harness.suite import Suite
from pipeline.data import EVENTS_FILE, HERE, JOBS, dataset, duckdb_command


class Pipeline(Suite):
    def dataset(self, events: int) -> Path:
        return dataset(self.options.cache, events, self.options.seed)

    def input_param(self, data: Path) -> str:
        return f"input={data / EVENTS_FILE}"

    def peer_command(self, engine: str, job: str, data: Path, output: Path) -> Command:
        cache = self.options.cache
        if engine == "duckdb":
            return duckdb_command(cache, "run", job, data / EVENTS_FILE, output)
        if engine == "bytewax":
            return [cache.python(*BYTEWAX), HERE / "with_bytewax.py", job, data / EVENTS_FILE, output]
        template = (HERE / f"flink/{job}.sql").read_text()
        script = template.format(events=flink.file_table(data / EVENTS_FILE), results=flink.file_table(output))
        return flink.command(self.options, engine, output.parent, script, {})

    def check_command(self, job: str, data: Path, output: Path) -> Command:
        return duckdb_command(self.options.cache, "check", job, data / f"{job}.jsonl", output)


def main() -> None:
    parser = new_parser("pipeline", __doc__, events=200_000)
    parser.add_argument("--jobs", nargs="+", choices=JOBS, default=JOBS, help="jobs to run (default: all)")
    peers = ["duckdb", *flink.ENGINES, "bytewax"]
    options = parse_comparison(parser, peers=peers, default_peers=["duckdb"], rounds=3, heap="768m")
    Pipeline(options, HERE / "topologies", [EVENTS_FILE]).run()


if __name__ == "__main__":
    main()
