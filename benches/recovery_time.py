"""Measures how long exactly-once output pauses after a slot or a node dies, with millions of keys in state.

A master and three workers run on loopback. A running count over all keys feeds a file sink. The pause is the time from
SIGKILL until the file grows again, so it includes the first checkpoint after the restore.
"""

import json
import os
import signal
import subprocess
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from harness.options import base_parser, parse, positive_int
from harness.process import free_port, wait_for
from harness.report import figure, print_table

ROWS_PER_SECOND = 200_000
# The keys have the form of a UUID, and consecutive ones lie far apart in the state.
TOPOLOGY = """
name = "counts"

[spout.events]
type = "generator"
rate = {rate}
fields.prefix = {{ type = "sequence", start = 10000000, step = 90000, cycle = 1000 }}
fields.number = {{ type = "sequence", start = 100000000000, cycle = {keys} }}
fields.id = {{ type = "template", text = "{{prefix}}-0000-4000-8000-{{number}}" }}

[bolt.totals]
sql = "SELECT id, count(*) AS n FROM events GROUP BY id HAVING max(number) % 1000 = 0"
parallelism = 3

[sink.out]
type = "file"
input = "totals"
path = "{path}"
"""


def free_address() -> str:
    return f"127.0.0.1:{free_port()}"


def measure(squall: str, keys: int, folder: Path, cleanup: ExitStack) -> list[list[str]]:
    """Returns a row of the report for each fault."""
    master, output = free_address(), folder / "out.json"

    def start(role: str, name: str, *more: str) -> subprocess.Popen[bytes]:
        line = [squall, role, "--name", name, "--data-dir", str(folder / name), "--http-listen", free_address(), *more]
        process = subprocess.Popen(line, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)
        cleanup.callback(process.wait)
        cleanup.callback(process.terminate)
        return process

    def ask(*words: str) -> Any:
        return json.loads(subprocess.check_output([squall, "--connect", master, "-o", "json", *words]))

    def wait_for_output() -> None:
        size = output.stat().st_size
        wait_for(lambda: output.stat().st_size > size)

    start("master", "master", "--listen", master)
    workers = {name: start("worker", name, "--listen", free_address(), "--masters", master) for name in "abc"}
    wait_for(lambda: len(ask("workers")["workers"]) == len(workers))
    (folder / "counts.toml").write_text(TOPOLOGY.format(rate=ROWS_PER_SECOND, keys=keys, path=output))
    ask("submit", str(folder / "counts.toml"), "--wait")
    cleanup.callback(ask, "kill", "counts", "--after", "0s", "--wait")
    wait_for(lambda: output.exists() and b'"n":2' in output.read_bytes(), 60 + keys / ROWS_PER_SECOND)

    rows = []
    for turn, fault in enumerate(["slot", "slot", "slot", "node"]):
        wait_for_output()
        # The commit is over by now, so any further output comes from a restored topology.
        time.sleep(0.3)
        slots = [slot for slot in ask("describe", "counts")["slots"] if slot["pid"]]
        victim = slots[turn % len(slots)]
        worker, began = victim["slot"]["worker"], time.monotonic()
        if fault == "node":
            workers[worker].kill()
        for slot in slots:
            if slot is victim or (fault == "node" and slot["slot"]["worker"] == worker):
                os.kill(slot["pid"], signal.SIGKILL)
        wait_for_output()
        rows.append([fault, str(len(slots)), figure(time.monotonic() - began)])
    return rows


def main() -> None:
    parser = base_parser("recovery", __doc__)
    parser.add_argument("--million-keys", metavar="N", type=positive_int, default=1, help="default: %(default)s")
    options = parse(parser)

    with tempfile.TemporaryDirectory() as folder, ExitStack() as cleanup:
        rows = measure(str(options.squall), options.million_keys * 1_000_000, Path(folder), cleanup)
        print_table(["killed", "slots", "seconds until output resumed"], rows)


if __name__ == "__main__":
    main()
