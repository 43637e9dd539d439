"""Runs the word count on three nodes of Storm or of Squall."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from harness import cluster
from harness.cache import Cache
from harness.process import Command, RunError, free_port, is_listening, prepare, serve

HERE = Path(__file__).parent
ZOOKEEPER = "org.apache.storm.shade.org.apache.zookeeper.server.ZooKeeperServerMain"


def install(cache: Cache) -> Path:
    """Returns a folder with the layout of a Storm installation, and the topology as `words.jar`."""

    def build(home: Path) -> None:
        cache.fetch_jars(HERE / "pom.xml", home, "-Dpart=client")
        (home / "lib").rename(home / "lib-worker")
        cache.fetch_jars(HERE / "pom.xml", home, "-Dpart=server")

        javac = ["javac", "-Xlint:all", "-Werror", "-proc:none", "-cp", "lib-worker/*", "-d", "classes"]
        prepare([*javac, HERE / "WordCount.java"], home)
        prepare(["jar", "cf", "words.jar", "-C", "classes", "."], home)

    return cache.entry("storm", [HERE / "pom.xml", HERE / "WordCount.java"], build)


def family(pid: int) -> list[int]:
    """Returns a process and its descendants."""
    parents = {}
    for stat in Path("/proc").glob("[0-9]*/stat"):
        with suppress(OSError):
            parents[int(stat.parent.name)] = int(stat.read_text().rpartition(")")[2].split()[1])

    found = [pid]
    for parent in found:
        found.extend(child for child in parents if parents[child] == parent)
    return found


def kill_node(daemon: int) -> None:
    """Kills a daemon and everything that it has started."""
    for pid in family(daemon):
        with suppress(ProcessLookupError):
            os.kill(pid, signal.SIGKILL)


def submit(command: Command, folder: Path) -> None:
    done = subprocess.run(command, cwd=folder, capture_output=True, text=True, check=False)
    if done.returncode:
        raise RunError(f"the submission failed: {done.stderr}{done.stdout}", done.returncode)


@contextmanager
def on_squall(squall: Path, home: Path, folder: Path, arguments: Sequence[str]) -> Iterator[list[int]]:
    """Runs the topology until the block ends. Yields the workers' daemons."""
    java_home = Path(shutil.which("java") or "java").resolve().parents[1]
    with cluster.start(squall, folder, f"JAVA_HOME={java_home}", f"STORM_HOME={home}") as running:
        submit([*running.client, "jar", home / "words.jar", "WordCount", *arguments], folder)
        yield [int(worker.name) for worker in running.workers]
        running.call("kill", "words", "-w", "0")


@contextmanager
def on_storm(settings: dict[str, int], home: Path, folder: Path, arguments: Sequence[str]) -> Iterator[list[int]]:
    """Runs the topology until the block ends. Yields the supervisors."""
    zookeeper_port = free_port()
    nimbus_port = free_port()

    def java(name: str, *main: str) -> Command:
        conf = {
            "storm.zookeeper.port": zookeeper_port,
            "nimbus.thrift.port": nimbus_port,
            "storm.local.hostname": "localhost",
            "storm.local.dir": str(folder / name),
            "storm.metricstore.rocksdb.location": str(folder / "metrics"),
            "supervisor.thrift.port": free_port(),
            "supervisor.slots.ports": [free_port(), free_port()],
            **settings,
        }
        file = folder / f"{name}.yaml"
        file.write_text(json.dumps(conf))

        paths = [f"-Dstorm.home={home}", f"-Dstorm.conf.file={file}", f"-Dstorm.log.dir={folder}/logs"]
        return ["java", "-Xmx512m", "-cp", f"{home}/lib/*:{home}/words.jar", *paths, *main]

    with ExitStack() as stack:

        def start(name: str, port: int | None, *main: str) -> int:
            server = stack.enter_context(serve(java(name, *main), folder / f"{name}.log"))
            stack.callback(kill_node, server.child.pid)
            server.wait_until(lambda: is_listening(port or supervisor_port(folder / f"{name}.yaml")))
            return server.child.pid

        zoo = f"clientPortAddress=127.0.0.1\nclientPort={zookeeper_port}\ndataDir=zookeeper\nadmin.enableServer=false\n"
        (folder / "zoo.cfg").write_text(zoo)
        start("zookeeper", zookeeper_port, ZOOKEEPER, "./zoo.cfg")
        start("nimbus", nimbus_port, "org.apache.storm.daemon.nimbus.Nimbus")
        supervisor = "org.apache.storm.daemon.supervisor.Supervisor"
        nodes = [start(f"supervisor-{number}", None, supervisor) for number in range(cluster.NODES)]

        submit(java("client", f"-Dstorm.jar={home}/words.jar", "WordCount", *arguments), folder)
        yield nodes


def supervisor_port(file: Path) -> int:
    return int(json.loads(file.read_text())["supervisor.thrift.port"])
