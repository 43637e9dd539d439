"""Runs Nexmark queries on clusters in alternating rounds, and checks every output."""

import argparse
import os
import shutil
import sys
import time
import tomllib
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any

from harness import cluster, process, saved
from harness.cache import preload
from harness.options import STARTUP_EVENTS, Options, add_pairing, add_saving, new_parser
from harness.process import RunError
from harness.suite import JobError, alternate
from harness.usage import Usage, cpu_usage, difference, proc
from nexmark.cluster_report import Results, Round, print_results
from nexmark.suite import Nexmark

QUERIES = ["q0", "q4", "q5", "q20"]
# The binary under test in `squall run --state`.
ONE_PROCESS = "one-process"


@dataclass(frozen=True)
class Job:
    """One run of a query on a dataset, in its own folder."""

    query: str
    data: Path
    folder: Path

    @property
    def output(self) -> Path:
        return self.folder / "output.jsonl"


@dataclass(frozen=True)
class Engine:
    """An engine that is ready to run jobs."""

    run: Callable[[Job], object]
    usage: Callable[[], Usage]
    warm_up_events: int = STARTUP_EVENTS


def cluster_parser(name: str, description: str | None, peers: Sequence[str]) -> argparse.ArgumentParser:
    """Returns a parser for the options of `ClusterSuite`. `peers` are the engines other than Squall."""
    parser = new_parser(name, description, events=100_000)
    add = parser.add_argument
    add("--queries", dest="jobs", nargs="+", choices=QUERIES, default=QUERIES, help="default: all")
    add("--peers", nargs="*", choices=[ONE_PROCESS, *peers], default=[ONE_PROCESS], help=f"default: {ONE_PROCESS}")
    add("--spread", action="store_true", help="give each pipeline three slots, instead of the default placement")
    add("--bucket", metavar="URL", help="give the cluster this bucket, with the key and endpoint in AWS_* variables")
    add("--master-writes", metavar="SIZE", help="set `limits.checkpoint_writes`")
    add_pairing(parser)
    add_saving(parser)
    return parser


class ClusterSuite:
    """Runs the queries from file to file. A subclass can replace the connector and add engines."""

    connector = "file"

    def __init__(self, options: Options) -> None:
        self.options = options
        self.nexmark = Nexmark(options)

    def pipeline(self, job: Job) -> dict[str, Any]:
        """Returns the exactly-once pipeline of a job."""
        pipeline = tomllib.loads((self.nexmark.topologies / f"{job.query}.toml").read_text())
        for component in [*pipeline["spout"].values(), *pipeline["sink"].values()]:
            component["shared"] = True
        if (job.data / "bid.jsonl").is_dir():
            pipeline["spout"]["bid"]["path"] += "/*"

        params = {"data": str(job.data), "output": str(job.output)}
        return {**pipeline, "name": job.folder.name, "params": params, "checkpoints": {}}

    @contextmanager
    def start(self, engine: str, folder: Path) -> Iterator[Engine]:
        """Runs an engine, with its data in `folder`, until the block ends."""
        if engine == ONE_PROCESS:
            yield Engine(self._run_locally, lambda: cpu_usage("slots", [proc(os.getpid())], children=True))
        else:
            variables = [f"{name}={value}" for name, value in os.environ.items() if name.startswith("AWS_")]
            if self.options.master_writes:
                variables.append(f"SQUALL_LIMITS_CHECKPOINT_WRITES={self.options.master_writes}")

            with cluster.start(self.options.binary(engine), folder, *variables) as running:
                if self.options.bucket:
                    running.call("masters", "bucket", "set", self.options.bucket)

                def run(job: Job) -> None:
                    running.run(self.pipeline(job), self.options.timeout, self.options.spread)

                yield Engine(run, running.usage)

    def execute(self, engine: Engine, job: Job) -> Usage:
        """Runs a job, leaves its rows in `job.output`, and returns its cost."""
        if job.query == "q0":
            # A stateless query has its source's parallelism, so a single file would keep it in one slot.
            job = replace(job, data=self.options.cache.partitioned(job.data, ["bid.jsonl"], cluster.NODES))
        for table in job.data.glob("*.jsonl"):
            preload(table)

        return measure(engine, job)

    def run(self) -> None:
        """Runs all rounds and prints the results. Exits with 1 if any job fails or is wrong."""
        options = self.options
        results: Results = {(query, engine): [] for query in options.jobs for engine in options.engines()}
        failures = []
        for number in range(1, options.rounds + 1):
            for query, engine in alternate(list(results), number):
                label = f"round {number}: {query} on {engine}"
                try:
                    results[query, engine].append(self._run_round(number, query, engine))
                    print(f"{label}: correct", file=sys.stderr)
                except JobError as error:
                    del results[query, engine]
                    failures.append(f"{label}: {error}")
                    print(failures[-1], file=sys.stderr)

        print_results(results, options)
        if failures:
            sys.exit("\n".join(failures))

    def _run_locally(self, job: Job) -> None:
        file = cluster.write_pipeline(self.pipeline(job), job.folder)
        program = cluster.isolated(self.options.squall, job.folder)
        process.run([*program, "run", file, "--state", "state"], job.folder, self.options.timeout)

    def _run_round(self, number: int, query: str, engine: str) -> Round:
        """Measures a query on a new instance of an engine. Its folder is kept if a job fails or is wrong."""
        options = self.options
        settings = {"connector": self.connector, "events": options.events, "cores": options.cores}
        run = {"round": number, "job": query, "engine": engine, **settings}
        if earlier := saved.find(options, run):
            return Round(earlier["startup"], earlier["full"])

        folder = options.cache.run_folder(f"{engine}-{query}")
        try:
            with self.start(engine, folder) as running:
                self._run_job(running, query, running.warm_up_events, folder / "warm-up")
                startup = self._run_job(running, query, STARTUP_EVENTS, folder / "start-up")
                result = Round(startup, self._run_job(running, query, options.events, folder / "full"))
        except (RunError, TimeoutError) as error:
            raise JobError("failed", f"{error} (see {folder})") from None

        shutil.rmtree(folder)
        saved.append(options, {**run, **asdict(result)})
        return result

    def _run_job(self, engine: Engine, query: str, events: int, folder: Path) -> Usage:
        folder.mkdir()
        job = Job(query, self.nexmark.dataset(events), folder)
        usage = self.execute(engine, job)
        self.nexmark.check(query, job.data, job.output)
        return usage


def measure(engine: Engine, job: Job) -> Usage:
    """Runs a job, and returns the engine's usage during it and its duration as `wall`."""
    before = engine.usage()
    started = time.monotonic()
    engine.run(job)
    return {"wall": time.monotonic() - started, **difference(engine.usage(), before)}
