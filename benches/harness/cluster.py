"""Runs pipelines on a local cluster of three masters and three workers."""

import json
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from harness.process import Command, RunError, serve, wait_for
from harness.usage import Usage, cpu_usage, proc, proc_value

NODES = 3

# The contents of a pipeline file.
Pipeline = Mapping[str, Any]


def write_pipeline(pipeline: Pipeline, folder: Path) -> Path:
    """Writes a pipeline as TOML, and returns the file."""

    def entry(key: str, value: object) -> str:
        if isinstance(value, dict):
            return f"{key} = {{ {', '.join(entry(*item) for item in value.items())} }}"
        return f"{key} = {json.dumps(value, ensure_ascii=False)}"

    path = folder / f"{pipeline['name']}.toml"
    path.write_text("".join(f"{entry(*item)}\n" for item in pipeline.items()))
    return path


def isolated(squall: Path, folder: Path, *variables: str) -> Command:
    """Returns the start of a command that prints JSON, and ignores the user's settings and credentials."""
    return ["env", "-i", f"HOME={folder}", *variables, squall, "-o", "json"]


@dataclass(frozen=True)
class Cluster:
    """A running cluster. Use `start` to create one."""

    client: Command
    folder: Path
    masters: list[Path]
    workers: list[Path]

    def call(self, *args: str | Path) -> Any:
        """Runs a client command, and returns its parsed output."""
        done = subprocess.run([*self.client, *args], cwd=self.folder, capture_output=True, text=True, check=False)
        if done.returncode:
            raise RunError(f"`squall {args[0]}` failed: {done.stderr}{done.stdout}", done.returncode)
        return json.loads(done.stdout)

    def submit(self, pipeline: Pipeline) -> list[Path]:
        """Returns the processes of a new pipeline. Fails unless it is exactly once and has a slot on each worker."""
        self.call("submit", write_pipeline({**pipeline, "parallelism": NODES, "slots": NODES}, self.folder), "--wait")
        described = self.call("describe", pipeline["name"])

        workers = [slot["slot"]["worker"] for slot in described["slots"]]
        if not len(workers) == len(set(workers)) == NODES:
            raise RunError(f"expected one slot on each of {NODES} workers, but the slots are on {workers}")
        if {sink["level"] for sink in described["guarantees"]} != {"exactly once"}:
            raise RunError(f"the pipeline is not exactly once: {described['guarantees']}")
        return [proc(slot["pid"]) for slot in described["slots"]]

    def run(self, pipeline: Pipeline, timeout: float) -> None:
        """Runs a pipeline until it has finished and its slots have exited."""
        slots = self.submit(pipeline)

        # Polling the masters instead would add to their CPU time.
        wait_for(lambda: not all(slot.exists() for slot in slots), timeout)
        if self.call("describe", pipeline["name"])["summary"]["state"] != "finished":
            raise RunError("a slot exited before the pipeline finished")
        wait_for(lambda: not any(slot.exists() for slot in slots), timeout)

    def usage(self) -> Usage:
        """Returns the usage so far. A slot counts only after it has exited."""
        return {
            **cpu_usage("slots", self.workers, children=True),
            **cpu_usage("workers", self.workers),
            **cpu_usage("masters", self.masters),
            "written": sum(proc_value(master, "io", "write_bytes") for master in self.masters),
        }


@contextmanager
def start(squall: Path, folder: Path, *variables: str) -> Iterator[Cluster]:
    """Runs a cluster on free loopback ports, with its data in `folder`, until the block ends."""
    program = isolated(squall, folder, *variables)
    up = ["up", f"--masters={NODES}", f"--workers={NODES}", "--listen=127.0.0.1:0", "--data-dir=cluster"]
    with serve([*program, *up], folder / "cluster.log") as server:
        server.wait_until(lambda: '"connect":' in server.log.read_text())
        ready = next(json.loads(line) for line in server.log.read_text().splitlines() if '"connect":' in line)

        def daemons(role: str) -> list[Path]:
            return [proc(daemon["pid"]) for daemon in ready["processes"] if daemon["role"] == role]

        cluster = Cluster([*program, "--connect", ready["connect"]], folder, daemons("master"), daemons("worker"))
        server.wait_until(lambda: len(cluster.call("workers")["workers"]) == NODES)
        server.wait_until(lambda: json.dumps(cluster.call("masters")).count('"follower"') == NODES - 1)
        yield cluster
