"""Measures many idle pipelines on three nodes that `squall init` and `squall join` set up with default settings.

Each pipeline follows one file, counts its rows by key with checkpoints, and writes to a file. The nodes use the
addresses 127.0.77.1 to 127.0.77.3.
"""

import json
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from harness.options import base_parser, parse, positive_int
from harness.process import wait_for
from harness.report import print_table, spread
from harness.usage import cpu_seconds, proc_value

PIPELINE = """name = "NAME"
spout.rows = { type = "file", path = "in/rows.jsonl", follow = true, shared = true, fields = { key = "int" } }
bolt.counts = { sql = "SELECT key, count(*) AS n FROM rows WHERE key < 100 GROUP BY key" }
sink.out = { type = "file", input = "counts", path = "out/NAME.jsonl", shared = true }
"""
ROW = '{"key":1}\n'
NODES = 3
NEW_PIPELINES = 5


@dataclass
class Cluster:
    squall: Path
    folder: Path
    nodes: list[subprocess.Popen[bytes]] = field(default_factory=list)

    def spawn(self, *args: str) -> subprocess.Popen[bytes]:
        with (self.folder / "log").open("ab") as log:
            return subprocess.Popen(
                [self.squall, "-o", "json", *args],
                cwd=self.folder,
                env={"HOME": str(self.folder)},
                stdout=subprocess.PIPE,
                stderr=log,
            )

    def run(self, *args: str) -> bytes:
        command = self.spawn(*args)
        output, _ = command.communicate()
        if command.returncode:
            raise RuntimeError((self.folder / "log").read_text()[-4_000:])
        return output

    def timed(self, *args: str) -> str:
        return f"{wait_for(lambda: bool(self.run(*args))):.1f} s"

    def start(self) -> None:
        for number in range(1, NODES + 1):
            place = ["--dir", f"n{number}", "--name", f"n{number}", "--host", f"127.0.77.{number}"]
            if number == 1:
                self.nodes.append(self.spawn("init", *place))
                wait_for((self.folder / ".config/squall/client.toml").exists)
            else:
                token = self.folder / f"token{number}"
                token.write_text(json.loads(self.run("tokens", "join", "--master"))["token"])
                self.nodes.append(self.spawn("join", "127.0.77.1:7400", "--token-file", str(token), *place))
        wait_for(lambda: self.run("masters").count(b'"follower"') == NODES - 1)

    def slots(self, node: str = "") -> Iterator[Path]:
        for process in Path("/proc").glob("[0-9]*"):
            with suppress(OSError):
                if (process / "exe").readlink().is_relative_to(self.folder / node):
                    yield process

    def kill(self, number: int) -> None:
        self.nodes[number - 1].kill()
        self.nodes[number - 1].wait()
        for process in self.slots(f"n{number}"):
            with suppress(ProcessLookupError):
                os.kill(int(process.name), signal.SIGKILL)

    def await_counts(self, names: list[str]) -> float:
        """Returns the seconds until these pipelines have counted all rows."""
        rows = (self.folder / "in/rows.jsonl").read_text().count("\n")
        files = [self.folder / f"out/{name}.jsonl" for name in names]
        return wait_for(lambda: all(it.exists() and it.read_text().endswith(f'"n":{rows}}}\n') for it in files))


def idle_cost(cluster: Cluster, seconds: int) -> list[list[str]]:
    slots = list(cluster.slots())
    daemons = [Path(f"/proc/{node.pid}") for node in cluster.nodes]

    def totals() -> list[float]:
        written = sum(proc_value(it, "io", "write_bytes") for it in slots + daemons)
        return [sum(map(cpu_seconds, slots)), sum(map(cpu_seconds, daemons)), written]

    before = totals()
    time.sleep(seconds)
    slot_cpu, daemon_cpu, written = ((new - old) / seconds for old, new in zip(before, totals(), strict=True))

    slot_mib = sum(proc_value(it, "smaps_rollup", "Pss:") for it in slots) / len(slots) / 1024
    daemon_mib = sum(proc_value(it, "smaps_rollup", "Pss:") for it in daemons) / NODES / 1024
    return [
        ["Cores: all slots; all daemons", f"{slot_cpu:.2f}; {daemon_cpu:.2f}"],
        ["Proportional memory: each slot; each node's daemons", f"{slot_mib:.1f}; {daemon_mib:.0f} MiB"],
        ["Disk writes of each node", f"{written / NODES / 1024:.1f} KiB/s"],
    ]


def measure(cluster: Cluster, count: int, seconds: int) -> list[list[str]]:
    def write(name: str, text: str) -> None:
        (cluster.folder / f"pipelines/{name}.toml").write_text(text.replace("NAME", name))

    names = [f"p{number}" for number in range(count)]
    for name in names:
        write(name, PIPELINE)
    rows = [[f"`apply` creates {count}", cluster.timed("apply", "pipelines")]]
    rows.append(["`apply` finds them unchanged", cluster.timed("apply", "pipelines")])
    cluster.await_counts(names)
    rows += idle_cost(cluster, seconds)

    delays = []
    for name in [f"new{number}" for number in range(NEW_PIPELINES)]:
        write(name, PIPELINE)
        command = cluster.spawn("apply", f"pipelines/{name}.toml")
        delays.append(cluster.await_counts([name]))
        command.communicate()
    rows.append(["From `apply` of one more to its first committed row", f"{spread(delays)} s"])

    for name in names:
        write(name, PIPELINE.replace("< 100", "< 50"))
    rows.append([f"`apply` updates {count}", cluster.timed("apply", "pipelines")])

    wait_for(lambda: len(list(cluster.slots())) == count + NEW_PIPELINES)
    cluster.kill(NODES)
    with (cluster.folder / "in/rows.jsonl").open("a") as file:
        file.write(ROW)
    rows.append(["From the kill of a node until all have counted a new row", f"{cluster.await_counts(names):.1f} s"])
    return rows


def main() -> None:
    parser = base_parser("fleet", __doc__)
    parser.add_argument("--pipelines", metavar="N", type=positive_int, default=100, help="default: %(default)s")
    parser.add_argument("--seconds", metavar="S", type=positive_int, default=180, help="time to measure while idle")
    options = parse(parser)

    # /tmp may be in memory, where writes are not counted.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as folder:
        cluster = Cluster(options.squall, Path(folder))
        for name in ["", "in", "out", "pipelines"]:
            (cluster.folder / name).mkdir(exist_ok=True)
            (cluster.folder / name).chmod(0o777 if name == "out" else 0o755)
        (cluster.folder / "in/rows.jsonl").write_text(ROW)

        try:
            cluster.start()
            print_table(["Measurement", "Result"], measure(cluster, options.pipelines, options.seconds))
        finally:
            for number in range(len(cluster.nodes)):
                cluster.kill(number + 1)


if __name__ == "__main__":
    main()
