"""Runs and packs a node from `squall init`. Its clock is in the past."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from tarfile import TarInfo
from typing import Any

from .run import INTERRUPTED_AT, archive, copy, environment, require, wait_for

# The tests replace these two in the node's settings.
FOLDER = Path("/tmp/squall-frozen")
HOST = "127.0.4.1"

NODE = FOLDER / "n1"

# A cluster stores absolute paths. This one leads from a slot's working folder to the folder that has `n1/`, so it stays
# valid in a copy.
PARAM = "--param=folder=/proc/self/cwd/../../../../.."

# The package of the submitted topologies. It runs the binary of the worker.
STAND_IN = '#!/bin/sh\nexec "/proc/$PPID/exe" "$@"\n'

MAX_PACKAGE_BYTES = 64 << 10

# The variables that slots inherit by default, and those that give them the node's clock.
USUAL_VARIABLES = '"PATH"'
CLOCK_VARIABLES = '"PATH", "LD_PRELOAD", "FAKETIME", "FAKETIME_DONT_FAKE_MONOTONIC"'


class Cluster:
    """Runs the released binary in `FOLDER`. Unlike a start time, an offset gives all processes the same clock."""

    def __init__(self, binary: Path, start: datetime) -> None:
        self.binary = binary

        offset = start - datetime.now(UTC)
        self.env = environment(INTERRUPTED_AT)
        self.env |= {"FAKETIME": str(int(offset.total_seconds())), "HOME": str(FOLDER / "home")}

    def attempt(self, *args: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
        env = {**self.env, "SQUALL_CLIENT_CONFIG": str(NODE / "client.toml")}
        command = [str(self.binary), *args]

        return subprocess.run(command, cwd=FOLDER, env=env, input=stdin, check=False, capture_output=True, text=True)

    def run(self, *args: str, stdin: str = "") -> str:
        done = self.attempt(*args, stdin=stdin)
        require(done.returncode == 0, f"{args} failed:\n{done.stdout}{done.stderr}")

        return done.stdout

    def json(self, *args: str) -> Any:
        return json.loads(self.run("-o", "json", *args))

    def query(self, sql: str) -> str:
        """Returns the rows of a query over results, as CSV without a header. They are empty if the query fails."""
        return self.attempt("-o", "csv", "sql", "--cluster", sql).stdout.partition("\n")[2].strip()

    def submit(self, *args: str) -> None:
        self.run("submit", "--runtime", "stand-in", PARAM, *args)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the node until the block ends, and then kills all its processes."""
        command = [str(self.binary), "init", "--dir", "n1", "--name", "n1", "--host", HOST]
        log = FOLDER / "log"
        with log.open("w") as file:
            node = subprocess.Popen(command, cwd=FOLDER, env=self.env, stdout=file, stderr=file)

        try:
            wait_for("the node", lambda: "squall is up" in log.read_text() and not (NODE / "unfinished").exists())
            yield
        finally:
            slots = Path(f"/proc/{node.pid}/task").glob("*/children")
            pids = [int(pid) for path in slots for pid in path.read_text().split()]

            node.kill()
            node.wait()
            for pid in pids:
                with suppress(ProcessLookupError):
                    os.killpg(pid, signal.SIGKILL)


def read(name: str) -> str:
    return (FOLDER / name).read_text() if (FOLDER / name).exists() else ""


def feed(name: str, count: int) -> None:
    (FOLDER / name).write_text("".join(f'{{"id":{number}}}\n' for number in range(1, count + 1)))


def prepare(binary: Path, case: Path, start: datetime) -> Cluster:
    """Creates `FOLDER` with the case's topologies and a stopped node, whose clock begins at `start`."""
    # In a folder that only its owner can enter, slots run as that user. The tests can then run without root.
    FOLDER.mkdir(mode=0o700)
    copy(case.with_name("input"), FOLDER / "input")
    for path in case.glob("*.toml"):
        shutil.copy(path, FOLDER)

    (FOLDER / "stand-in").write_text(STAND_IN)
    (FOLDER / "stand-in").chmod(0o755)

    cluster = Cluster(binary, start)
    with cluster.running():
        settings = read("n1/node.toml")

    (NODE / "node.toml").write_text(settings.replace(USUAL_VARIABLES, CLOCK_VARIABLES))

    return cluster


def is_kept(entry: TarInfo) -> bool:
    is_package = Path(entry.name).parent.name in ("blobs", "packages")

    return not entry.name.startswith("n1/worker/slots/") and not (is_package and entry.size > MAX_PACKAGE_BYTES)


def pack(target: Path) -> None:
    """Archives the stopped node without its slots and large packages, and the topologies' input and output."""
    (NODE / "node.toml").write_text(read("n1/node.toml").replace(CLOCK_VARIABLES, USUAL_VARIABLES))

    archive(target, NODE, *FOLDER.glob(".squall"), *sorted(FOLDER.glob("*.jsonl")), is_kept=is_kept)
