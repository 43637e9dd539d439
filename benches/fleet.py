"""Measures many idle pipelines on three nodes that `squall init` and `squall join` set up with default settings.

Each pipeline follows one file, counts its rows by key with checkpoints, and writes to a file.
"""

import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from harness.cluster import NODES, Cluster, start_nodes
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
NEW_PIPELINES = 5


def time_apply(cluster: Cluster) -> str:
    """Applies all pipelines, and returns the duration."""
    began = time.monotonic()
    cluster.call("apply", "pipelines")
    return f"{time.monotonic() - began:.1f} s"


def await_counts(cluster: Cluster, names: list[str]) -> float:
    """Returns the seconds until these pipelines have counted all rows."""
    rows = (cluster.folder / "in/rows.jsonl").read_text().count("\n")
    files = [cluster.folder / f"out/{name}.jsonl" for name in names]
    return wait_for(lambda: all(it.exists() and it.read_text().endswith(f'"n":{rows}}}\n') for it in files))


def idle_cost(cluster: Cluster, seconds: int) -> list[list[str]]:
    slots = list(cluster.slots())
    daemons = cluster.workers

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
    rows = [[f"`apply` creates {count}", time_apply(cluster)]]
    rows.append(["`apply` finds them unchanged", time_apply(cluster)])
    await_counts(cluster, names)
    rows += idle_cost(cluster, seconds)

    delays = []
    for name in [f"new{number}" for number in range(NEW_PIPELINES)]:
        write(name, PIPELINE)
        with ThreadPoolExecutor() as background:
            applied = background.submit(cluster.call, "apply", f"pipelines/{name}.toml")
            delays.append(await_counts(cluster, [name]))
            applied.result()
    rows.append(["From `apply` of one more to its first committed row", f"{spread(delays)} s"])

    for name in names:
        write(name, PIPELINE.replace("< 100", "< 50"))
    rows.append([f"`apply` updates {count}", time_apply(cluster)])

    wait_for(lambda: len(list(cluster.slots())) == count + NEW_PIPELINES)
    cluster.kill_node(NODES)
    with (cluster.folder / "in/rows.jsonl").open("a") as file:
        file.write(ROW)
    recovery = await_counts(cluster, names)
    rows.append(["From the kill of a node until all have counted a new row", f"{recovery:.1f} s"])
    return rows


def main() -> None:
    parser = base_parser("fleet", __doc__)
    parser.add_argument("--pipelines", metavar="N", type=positive_int, default=100, help="default: %(default)s")
    parser.add_argument("--seconds", metavar="S", type=positive_int, default=180, help="time to measure while idle")
    options = parse(parser)

    # /tmp may be in memory, where writes are not counted.
    with tempfile.TemporaryDirectory(dir="/var/tmp") as temporary:
        folder = Path(temporary)
        for name in ["", "in", "out", "pipelines"]:
            (folder / name).mkdir(exist_ok=True)
            (folder / name).chmod(0o777 if name == "out" else 0o755)
        (folder / "in/rows.jsonl").write_text(ROW)

        with start_nodes(options.squall, folder) as cluster:
            print_table(["Measurement", "Result"], measure(cluster, options.pipelines, options.seconds))


if __name__ == "__main__":
    main()
