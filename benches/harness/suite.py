"""Runs jobs on several engines in alternating rounds, and checks every output."""

import re
import shutil
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import asdict, dataclass
from pathlib import Path

from harness import flink, process, report, saved
from harness.cache import preload
from harness.options import BASELINE, NO_STATE, SQUALL, STARTUP_EVENTS, Options
from harness.process import Command, Cost, RunError
from harness.report import Result

SQUALL_ENGINES = (SQUALL, BASELINE, NO_STATE)
# `squall run` exits with this code if it does not accept a topology.
EXIT_INVALID = 2


class JobError(Exception):
    """A job has no valid result on an engine."""

    def __init__(self, status: str, detail: str) -> None:
        super().__init__(f"{status}: {detail}")
        self.status = status


def alternate(runs: list[tuple[str, str]], number: int) -> list[tuple[str, str]]:
    """Returns the order of runs in a round. Every second round is reversed, so that no engine always runs first."""
    return runs if number % 2 else runs[::-1]


@dataclass
class Suite(ABC):
    """A set of jobs with their input and expected output. `data` is a folder from `dataset`, or a partitioned copy."""

    options: Options
    # The folder with a pipeline file for each job.
    topologies: Path
    # The names of the files in a dataset that the jobs read.
    inputs: Sequence[str]

    @abstractmethod
    def dataset(self, events: int) -> Path:
        """Returns a folder with an input of this size."""

    @abstractmethod
    def input_param(self, data: Path) -> str:
        """Returns the `NAME=VALUE` parameter that gives a topology its input."""

    @abstractmethod
    def peer_command(self, engine: str, job: str, data: Path, output: Path) -> Command:
        """Returns the command that runs a job on an engine other than Squall, in the folder of `output`."""

    @abstractmethod
    def check_command(self, job: str, data: Path, output: Path) -> Command:
        """Returns a command that fails, with the reason on stderr, unless `output` is correct."""

    def peer_supports(self, engine: str, job: str) -> bool:
        """Returns whether a job has a version for an engine other than Squall."""
        return True

    def check(self, job: str, data: Path, output: Path) -> None:
        """Raises `JobError` unless `output` is correct."""
        command = self.check_command(job, data, output)
        done = subprocess.run(command, cwd=output.parent, capture_output=True, text=True, check=False)
        if done.returncode:
            raise JobError("wrong", f"{' '.join(done.stderr.split())[-300:]} (see {output.parent})")

    def run(self) -> None:
        """Runs all rounds and prints the results. Exits with 1 if any job is refused, fails or is wrong."""
        options = self.options
        options.jobs = list(dict.fromkeys(options.jobs))
        results = {(job, engine): Result() for job in options.jobs for engine in options.engines()}
        for (job, engine), result in results.items():
            if engine not in SQUALL_ENGINES and not self.peer_supports(engine, job):
                result.status = "not run"
        for number in range(1, max(options.rounds, 1) + 1):
            for job, engine in alternate(list(results), number):
                if results[job, engine].status == "correct":
                    self._run_round(number, job, engine, results[job, engine])
        if options.rounds:
            report.print_timings(results, options)
        report.print_statuses(results, options)
        if any(result.status not in ("correct", "not run") for result in results.values()):
            sys.exit(1)

    def _run_round(self, number: int, job: str, engine: str, result: Result) -> None:
        options, label = self.options, f"round {number}: {job} on {engine}"
        settings = {"events": options.events, "cores": options.cores, "state": self._uses_state(engine)}
        run = {"round": number, "job": job, "engine": engine, **settings}
        if earlier := saved.find(options, run):
            result.startup.append(Cost(**earlier["startup"]))
            result.full.append(Cost(**earlier["full"]))
            return
        try:
            if options.rounds:
                result.startup.append(self._measure(engine, job, self.dataset(STARTUP_EVENTS)))
            result.full.append(self._measure(engine, job, self.dataset(options.events)))
        except JobError as error:
            result.status = error.status
            print(f"{label}: {error}", file=sys.stderr)
            return
        print(f"{label}: correct, {result.full[-1].wall_seconds:.2f} s", file=sys.stderr)
        if options.rounds:
            saved.append(options, {**run, "startup": asdict(result.startup[-1]), "full": asdict(result.full[-1])})

    def _uses_state(self, engine: str) -> bool:
        return self.options.state and engine in (SQUALL, BASELINE)

    def _command(self, engine: str, job: str, data: Path, output: Path) -> Command:
        if engine not in SQUALL_ENGINES:
            return self.peer_command(engine, job, data, output)
        options = self.options
        binary = options.binary(engine)
        candidates = (folder / f"{job}.toml" for folder in (options.topologies, self.topologies) if folder)
        topology = next(path for path in candidates if path.exists())
        state = ["--state", "state"] if self._uses_state(engine) else []
        return [binary, "run", topology, "--param", self.input_param(data), "--param", f"output={output}", *state]

    def _measure(self, engine: str, job: str, data: Path) -> Cost:
        """Runs a job once in a new folder, which is kept if the run fails or its output is wrong."""
        cache, source = self.options.cache, data
        if engine == flink.SPLIT:
            source = cache.partitioned(data, self.inputs, self.options.cores)
        for name in self.inputs:
            preload(source / name)
        folder = cache.run_folder(f"{engine}-{job}")
        output = folder / "output.jsonl"
        try:
            cost = process.run(self._command(engine, job, source, output), folder, self.options.timeout)
        except RunError as error:
            log = (folder / "log").read_text(errors="replace")
            messages = re.findall(r"^(?:error|Caused by|org\.apache).*", log, re.MULTILINE)
            if engine in SQUALL_ENGINES and error.exit_code == EXIT_INVALID:
                shutil.rmtree(folder)
                raise JobError("refused", "; ".join(messages)) from None
            raise JobError("failed", f"{': '.join([str(error), *messages[-1:]])[:300]} (see {folder})") from None
        self.check(job, data, output)
        shutil.rmtree(folder)
        return cost
