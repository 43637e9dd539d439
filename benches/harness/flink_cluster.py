"""Runs SQL scripts on a Flink session cluster, whose job manager and task managers are separate processes."""

import json
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from harness import flink, process
from harness.cluster import NODES
from harness.options import Options
from harness.process import Server, free_port, is_listening, serve
from harness.usage import Usage, cpu_usage, proc

# The state backend of each engine.
BACKENDS = {"flink": "hashmap", "flink-rocksdb": "rocksdb"}
JOB_MANAGER = "org.apache.flink.runtime.entrypoint.StandaloneSessionClusterEntrypoint"
TASK_MANAGER = "org.apache.flink.runtime.taskexecutor.TaskManagerRunner"

# Flink's start scripts derive these sizes, but Maven has only the jars.
MEMORY = {
    "framework.heap.size": "128m",
    "framework.off-heap.size": "128m",
    "task.off-heap.size": "0m",
    "network.min": "128m",
    "network.max": "128m",
    "managed.size": "1g",
    "jvm-metaspace.size": "256m",
    "jvm-overhead.min": "192m",
    "jvm-overhead.max": "192m",
}
SETTINGS = {
    **flink.SETTINGS,
    **{f"taskmanager.memory.{key}": size for key, size in MEMORY.items()},
    "taskmanager.cpu.cores": "1",
    "taskmanager.numberOfTaskSlots": "1",
    "parallelism.default": str(NODES),
    "execution.target": "remote",
    "execution.checkpointing.mode": "EXACTLY_ONCE",
    "execution.checkpointing.incremental": "true",
    "restart-strategy.type": "none",
}


@dataclass(frozen=True)
class FlinkCluster:
    """A running cluster. Use `start` to create one."""

    options: Options
    settings: Mapping[str, str]
    job_manager: Path
    task_managers: list[Path]

    def run(self, script: str, folder: Path) -> None:
        """Runs a script to its end, from a client in `folder`."""
        process.run(flink.command(self.options, "flink", folder, script, self.settings), folder, self.options.timeout)

    def usage(self) -> Usage:
        """Returns the usage so far, under the names of Squall's corresponding processes."""
        return {**cpu_usage("slots", self.task_managers), **cpu_usage("masters", [self.job_manager])}


def registered_slots(port: int) -> int:
    with closing(HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request("GET", "/overview")
        return int(json.load(connection.getresponse()).get("slots-total", 0))


@contextmanager
def start(options: Options, engine: str, folder: Path, more: Mapping[str, str]) -> Iterator[FlinkCluster]:
    """Runs a cluster on loopback, with its data in `folder` and these additional settings, until the block ends."""
    port = free_port()
    settings = {
        **SETTINGS,
        **more,
        "rest.port": str(port),
        "rest.bind-port": str(port),
        "jobmanager.rpc.port": str(free_port()),
        "taskmanager.memory.task.heap.size": options.heap,
        "state.backend.type": BACKENDS[engine],
        "execution.checkpointing.dir": f"file://{folder}/checkpoints",
        "io.tmp.dirs": str(folder),
    }
    (folder / "config.yaml").write_text(json.dumps(settings))

    with ExitStack() as servers:

        def launch(main: str, name: str) -> Server:
            return servers.enter_context(
                serve([*flink.java(options), main, "--configDir", "."], folder / f"{name}.log")
            )

        manager = launch(JOB_MANAGER, "job-manager")
        manager.wait_until(lambda: is_listening(port))
        workers = [launch(TASK_MANAGER, f"task-manager-{number}") for number in range(NODES)]
        workers[0].wait_until(lambda: registered_slots(port) == NODES)
        yield FlinkCluster(options, settings, proc(manager.child.pid), [proc(it.child.pid) for it in workers])
