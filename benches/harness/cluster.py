"""Runs pipelines on a local cluster of three masters and three workers."""

import json
import os
import signal
import subprocess
from collections.abc import Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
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


def kill(processes: Iterable[Path]) -> None:
    """Kills processes, given their folders in /proc."""
    for process in processes:
        with suppress(ProcessLookupError):
            os.kill(int(process.name), signal.SIGKILL)


@dataclass(frozen=True)
class Cluster:
    """A running cluster. Use `start` or `start_nodes` to create one."""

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

    def submit(self, pipeline: Pipeline, spread: bool = True) -> list[Path]:
        """Returns the processes of a new pipeline. Fails unless it is exactly once.

        With `spread`, it has a slot on each worker. Otherwise it has the default placement.
        """
        placement = {"parallelism": NODES, "slots": NODES} if spread else {}
        self.call("submit", write_pipeline({**pipeline, **placement}, self.folder), "--wait")
        described = self.call("describe", pipeline["name"])

        workers = [slot["slot"]["worker"] for slot in described["slots"]]
        if spread and not len(workers) == len(set(workers)) == NODES:
            raise RunError(f"expected one slot on each of {NODES} workers, but the slots are on {workers}")
        if {sink["level"] for sink in described["guarantees"]} != {"exactly once"}:
            raise RunError(f"the pipeline is not exactly once: {described['guarantees']}")
        return [proc(slot["pid"]) for slot in described["slots"]]

    def run(self, pipeline: Pipeline, timeout: float, spread: bool) -> None:
        """Runs a pipeline until it has finished and its slots have exited."""
        slots = self.submit(pipeline, spread)

        # Polling the masters instead would add to their CPU time.
        wait_for(lambda: not all(slot.exists() for slot in slots), timeout)
        if self.call("describe", pipeline["name"])["summary"]["state"] != "finished":
            raise RunError("a slot exited before the pipeline finished")
        wait_for(lambda: not any(slot.exists() for slot in slots), timeout)

    def slots(self, node: str = "") -> Iterator[Path]:
        """Yields the slots' processes, or only those of one node of `start_nodes`."""
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (process / "exe").readlink().is_relative_to(self.folder / node):
                    yield process

    def kill_node(self, number: int) -> None:
        """Kills the daemons and the slots of a node of `start_nodes`. The first node has the number 1."""
        kill([self.workers[number - 1]])
        kill(self.slots(f"n{number}"))

    def await_members(self) -> None:
        """Waits until every worker has registered and every master votes."""
        wait_for(lambda: len(self.call("workers")["workers"]) == len(self.workers))
        wait_for(lambda: json.dumps(self.call("masters")).count('"follower"') == NODES - 1)

    def usage(self) -> Usage:
        """Returns the usage so far. A slot counts only after it has exited."""
        return {
            **cpu_usage("slots", self.workers, children=True),
            **cpu_usage("workers", self.workers),
            **cpu_usage("masters", self.masters),
            "written": sum(proc_value(master, "io", "write_bytes") for master in self.masters),
        }


@contextmanager
def start(squall: Path, folder: Path, *variables: str, workers: int = NODES) -> Iterator[Cluster]:
    """Runs a cluster on free loopback ports, with its data in `folder`, until the block ends."""
    program = isolated(squall, folder, *variables)
    up = ["up", f"--masters={NODES}", f"--workers={workers}", "--listen=127.0.0.1:0", "--data-dir=cluster"]
    with serve([*program, *up], folder / "cluster.log") as server:
        server.wait_until(lambda: '"connect":' in server.log.read_text())
        ready = next(json.loads(line) for line in server.log.read_text().splitlines() if '"connect":' in line)

        def daemons(role: str) -> list[Path]:
            return [proc(daemon["pid"]) for daemon in ready["processes"] if daemon["role"] == role]

        cluster = Cluster([*program, "--connect", ready["connect"]], folder, daemons("master"), daemons("worker"))
        cluster.await_members()
        yield cluster


@contextmanager
def start_nodes(squall: Path, folder: Path) -> Iterator[Cluster]:
    """Like `start`, with the nodes of `squall init` and `squall join`, which use TLS and default settings.

    Each node is one process with a master and a worker. They use the addresses 127.0.77.1 to 127.0.77.3.
    """
    nodes: list[Path] = []
    cluster = Cluster(isolated(squall, folder), folder, masters=nodes, workers=nodes)

    with ExitStack() as stack:
        # Slots outlive their daemons, so they are killed last.
        stack.callback(kill, cluster.slots())
        for number in range(1, NODES + 1):
            verb = ["init"]
            if number > 1:
                (folder / "token").write_text(cluster.call("tokens", "join", "--master")["token"])
                verb = ["join", "127.0.77.1:7400", "--token-file=token"]

            place = [f"--dir=n{number}", f"--name=n{number}", f"--host=127.0.77.{number}"]
            server = stack.enter_context(serve([*cluster.client, *verb, *place], folder / f"n{number}.log"))
            # A worker that is asked to stop would first move its slots to the others.
            stack.callback(server.child.kill)
            nodes.append(proc(server.child.pid))

            server.wait_until((folder / ".config/squall/client.toml").exists)
            server.wait_until(lambda: len(cluster.call("workers")["workers"]) == len(nodes))

        cluster.await_members()
        yield cluster
