"""Measures what grows with a cluster: the masters' writes for small pipelines, a barrier's wait, and a wide pipeline."""

import json
import random
import re
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from statistics import median
from typing import Any

from harness import cluster
from harness.cluster import Cluster, Pipeline, write_pipeline
from harness.options import base_parser, parse
from harness.process import RunError, wait_for
from harness.report import print_table
from harness.usage import proc, proc_value

SMALL_PIPELINES = 12
SMALL_ROWS_PER_SECOND = 150
SLOW_BOLT = "import time\n\ndef slow(row):\n    time.sleep(0.002)\n"
WIDE_WORKERS = 32
WIDE_ROWS_PER_FILE = 500_000
WIDE_KEYS = 10_000
LOST_WORKERS = 4

Rows = list[list[str]]


def source(path: str, **options: object) -> dict[str, object]:
    return {"rows": {"type": "file", "path": path, "shared": True, "fields": {"key": "int"}, **options}}


def counting(name: str, spout: dict[str, object]) -> Pipeline:
    return {
        "name": name,
        "spout": spout,
        "bolt": {"counts": {"sql": "SELECT key, count(*) AS n FROM rows GROUP BY key"}},
        "sink": {"out": {"type": "file", "input": "counts", "path": f"{name}.jsonl", "shared": True}},
    }


def write_input(folder: Path, files: int, rows: int) -> Counter[int]:
    """Writes the same rows to each file, and returns the total count of each key."""
    keys = random.Random(0).choices(range(WIDE_KEYS), k=rows)
    text = "".join(f'{{"key":{key}}}\n' for key in keys)
    folder.mkdir()
    for number in range(files):
        (folder / f"{number}.jsonl").write_text(text)
    return Counter({key: count * files for key, count in Counter(keys).items()})


def newest_checkpoint(running: Cluster, name: str) -> dict[str, Any]:
    try:
        checkpoints: list[dict[str, Any]] = running.call("checkpoints", name)["checkpoints"]
    except RunError:
        checkpoints = []
    return checkpoints[0] if checkpoints else {"number": 0, "generation": 0}


def small(squall: Path, folder: Path) -> Rows:
    names = [f"p{number}" for number in range(SMALL_PIPELINES)]

    def feed(seconds: int) -> None:
        began = time.monotonic()
        for row in range(seconds * SMALL_ROWS_PER_SECOND):
            with (folder / f"in-{names[row % len(names)]}.jsonl").open("a") as file:
                file.write(f'{{"key":{row % 50}}}\n')
            time.sleep(max(0, began + row / SMALL_ROWS_PER_SECOND - time.monotonic()))

    with cluster.start_nodes(squall, folder) as running:

        def totals() -> list[float]:
            # A file that is deleted before it is written back never reaches the disk.
            written = sum(proc_value(it, "io", "write_bytes") for it in running.masters)
            cancelled = sum(proc_value(it, "io", "cancelled_write_bytes") for it in running.masters)
            checkpoints = sum(newest_checkpoint(running, name)["number"] for name in names)
            return [time.monotonic(), (written - cancelled) / cluster.NODES, checkpoints]

        feed(1)
        pipelines = [counting(name, source(f"in-{name}.jsonl", follow=True)) for name in names]
        running.call("apply", *(write_pipeline(pipeline, folder) for pipeline in pipelines))
        feed(10)
        before = totals()
        feed(40)
        seconds, written, checkpoints = (new - old for old, new in zip(before, totals(), strict=True))

    return [
        [f"{SMALL_PIPELINES} small pipelines: each master writes", f"{written / seconds / 2**20:.2f} MiB/s"],
        ["Their checkpoints", f"{checkpoints / seconds:.0f} a second"],
    ]


def barrier(squall: Path, folder: Path) -> Rows:
    write_input(folder / "in", 16, 100_000)
    (folder / "slow.py").write_text(SLOW_BOLT)
    bolt = {"type": "python", "input": "rows", "script": "slow.py", "function": "slow", "fields": {"key": "int"}}

    rows = []
    with cluster.start(squall, folder, "PATH=/usr/bin:/bin", "SQUALL_SLOTS_ENVIRONMENT=PATH", workers=17) as running:
        for senders in [1, 16]:
            name = f"senders-{senders}"
            pipeline = {
                "name": name,
                "slots": senders + 1,
                "checkpoints": {},
                "spout": source("in/*", parallelism=senders),
                "bolt": {"slow": {**bolt, "parallelism": 1}},
                "sink": {"out": {"type": "file", "input": "slow", "path": f"{name}.jsonl", "shared": True}},
            }
            running.call("submit", write_pipeline(pipeline, folder), "--wait")

            durations = {}
            for _ in range(60):
                time.sleep(1)
                if (newest := newest_checkpoint(running, name))["number"]:
                    durations[newest["number"]] = newest["duration_ms"] / 1000
            running.call("kill", name, "--after=0s")

            result = f"{median(durations.values()):.1f} s" if durations else "over 60 s"
            rows.append([f"A checkpoint behind a bolt of 2 ms a row, senders: {senders}", result])
    return rows


def wide(squall: Path, folder: Path) -> Rows:
    expected = write_input(folder / "in", WIDE_WORKERS, WIDE_ROWS_PER_FILE)
    pipeline = {**counting("wide", source("in/*")), "parallelism": WIDE_WORKERS, "slots": WIDE_WORKERS}

    with cluster.start(squall, folder, workers=WIDE_WORKERS) as running:
        running.call("submit", write_pipeline(pipeline, folder), "--wait")
        running.call("log-level", "wide", "debug")
        wait_for(lambda: newest_checkpoint(running, "wide")["number"] >= 2)

        slots = running.call("describe", "wide")["slots"]
        workers = len({slot["slot"]["worker"] for slot in slots})
        processes = [proc(slot["pid"]) for slot in slots]
        sockets = [sum(str(it.readlink()).startswith("socket") for it in (slot / "fd").iterdir()) for slot in processes]

        generation = newest_checkpoint(running, "wide")["generation"]
        lost = processes[-LOST_WORKERS:]
        cluster.kill([*(proc(proc_value(slot, "status", "PPid")) for slot in lost), *lost])
        recovery = wait_for(lambda: newest_checkpoint(running, "wide")["generation"] > generation)
        wait_for(lambda: running.call("describe", "wide")["summary"]["state"] == "finished", 900)

    changes = map(json.loads, (folder / "wide.jsonl").read_text().splitlines())
    if {row["key"]: row["n"] for row in changes} != expected:
        raise RunError("the counts are wrong")

    logs = "".join(log.read_text() for log in (folder / "cluster").rglob("*.log"))
    sent = [(int(rows), int(frames)) for rows, frames in re.findall(r"sent (\d+) rows in (\d+) frames", logs)]
    rows_per_frame = sum(rows for rows, _ in sent) / max(1, sum(frames for _, frames in sent))
    return [
        [f"A pipeline on {workers} workers: sockets of a slot", f"{median(sockets):.0f}"],
        ["Rows for each frame", f"{rows_per_frame:.0f}"],
        [f"From the loss of {LOST_WORKERS} workers to the next checkpoint", f"{recovery:.1f} s"],
    ]


MEASUREMENTS: dict[str, Callable[[Path, Path], Rows]] = {"small": small, "barrier": barrier, "wide": wide}


def main() -> None:
    parser = base_parser("capacity", __doc__)
    parser.add_argument("--only", nargs="+", choices=MEASUREMENTS, default=list(MEASUREMENTS), help="default: all")
    options = parse(parser)

    for name in options.only:
        # /tmp may be in memory, where writes are not counted.
        with tempfile.TemporaryDirectory(dir="/var/tmp") as temporary:
            Path(temporary).chmod(0o777)
            print_table(["Measurement", "Result"], MEASUREMENTS[name](options.squall, Path(temporary)))


if __name__ == "__main__":
    main()
