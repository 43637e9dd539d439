"""Kills a node from `squall init` that has a stored secret and four topologies.

counts       was applied, and has counted three rows for `north`
jar          is an inactive Storm jar
rebuilding   is replaying 20 rows
staged       has 12 rows in `.squall/staged/`, which its output file lacks

node.tar.gz    the node's folder `n1/` without its large packages and its slots, and the topologies' input and output
full.tar       a full backup from when `counts` was the only topology; its checkpoint has counted one row
state.bin      a backup of the masters' state, from just before the kill
recovery.key   the key of both backups

All keys and tokens are valid only for this cluster. Its clock is that of the other cases, so its daemons' certificates
have expired.
"""

import json
import os
import shutil
import signal
import subprocess
import tarfile
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from .run import INTERRUPTED_AT, copy, environment, require, wait_for

# The tests replace these two in the node's settings.
FOLDER = Path("/tmp/squall-frozen")
HOST = "127.0.4.1"

NODE = FOLDER / "n1"
TOKEN = "frozen-token"

# A cluster stores absolute paths. This one leads from a slot's working folder to the folder that has `n1/`, so it stays
# valid in a copy.
PARAM = "--param=folder=/proc/self/cwd/../../../../.."

# The package of the submitted topologies. It runs the binary of the worker.
STAND_IN = '#!/bin/sh\nexec "/proc/$PPID/exe" "$@"\n'

MAX_PACKAGE_BYTES = 64 << 10


class Cluster:
    """Runs the released binary in `FOLDER`. Unlike a start time, an offset gives all processes the same clock."""

    def __init__(self, binary: Path) -> None:
        self.binary = binary

        offset = datetime.fromisoformat(INTERRUPTED_AT).replace(tzinfo=UTC) - datetime.now(UTC)
        self.env = environment(INTERRUPTED_AT)
        self.env |= {"FAKETIME": str(int(offset.total_seconds())), "HOME": str(FOLDER / "home")}

    def run(self, *args: str, stdin: str = "") -> str:
        env = {**self.env, "SQUALL_CLIENT_CONFIG": str(NODE / "client.toml")}
        command = [self.binary, *args]
        done = subprocess.run(command, cwd=FOLDER, env=env, input=stdin, check=False, capture_output=True, text=True)
        require(done.returncode == 0, f"{args} failed:\n{done.stdout}{done.stderr}")

        return done.stdout

    def json(self, *args: str) -> Any:
        return json.loads(self.run("-o", "json", *args))

    def submit(self, *args: str) -> None:
        self.run("submit", "--runtime", "stand-in", PARAM, *args)

    @contextmanager
    def running(self) -> Iterator[None]:
        """Runs the node until the block ends, and then kills all its processes."""
        command = [self.binary, "init", "--dir", "n1", "--name", "n1", "--host", HOST]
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


def post(cluster: Cluster, total: int) -> None:
    """Sends a row to `counts`, and waits for the commit of its count."""
    headers = {"Authorization": f"Bearer {TOKEN}"}
    urllib.request.urlopen(urllib.request.Request(f"http://{HOST}:7600", b'{"device":"oven"}', headers)).close()

    wait_for("the count", lambda: f'"n":{total}' in read("counts.jsonl"))


def freeze_counts(cluster: Cluster, case: Path) -> None:
    cluster.run("secrets", "set", "token", "--for", "counts", stdin=TOKEN)
    cluster.submit("counts.toml", "--wait")

    # A backup takes a checkpoint only once a later one shows that its output is committed.
    post(cluster, 1)
    post(cluster, 2)

    # `apply` would add the whole binary to the backup.
    cluster.run("masters", "backup", "--full", "full.tar")
    shutil.copyfile(FOLDER / "full.tar", case / "full.tar")
    shutil.copyfile(NODE / "recovery.key", case / "recovery.key")

    cluster.run("apply", "counts.toml", PARAM, "--upgrade")
    wait_for("the update's end", lambda: len(cluster.json("describe", "counts")["slots"]) == 1)
    post(cluster, 3)


def submit_jar(cluster: Cluster) -> None:
    libraries = f"{os.environ['STORM_HOME']}/lib/*"
    subprocess.run(["javac", "-proc:none", "-cp", libraries, "Words.java"], cwd=FOLDER, check=True)
    subprocess.run(["jar", "cf", "words.jar", "Words.class"], cwd=FOLDER, check=True)

    cluster.run("jar", "--runtime", "stand-in", "words.jar", "Words")


def stage_and_rebuild(cluster: Cluster) -> None:
    """Returns during the replay, and before the checkpoint that deletes the staged output."""
    feed("rebuilding-in.jsonl", 20)
    cluster.submit("rebuilding.toml", "--wait")
    wait_for("the sum", lambda: '"s":210' in read("rebuilding.jsonl"))

    feed("staged-in.jsonl", 12)
    cluster.submit("staged.toml")
    wait_for("the commit", lambda: read("staged.jsonl").count("\n") == 12)

    cluster.submit("rebuilding.toml", "--param=factor=2", "--update", "--rebuild")
    wait_for("the replay", lambda: "SQ9040" in cluster.run("-o", "json", "status"))


def pack(target: Path) -> None:
    def select(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        is_package = Path(entry.name).parent.name in ("blobs", "packages")
        if entry.name.startswith("n1/worker/slots/") or (is_package and entry.size > MAX_PACKAGE_BYTES):
            return None

        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False)

    with tarfile.open(target, "w:gz") as archive:
        for path in [NODE, FOLDER / ".squall", *sorted(FOLDER.glob("*.jsonl"))]:
            archive.add(path, path.name, filter=select)


def freeze(binary: Path, case: Path) -> None:
    require("STORM_HOME" in os.environ, "this case needs STORM_HOME")

    # In a folder that only its owner can enter, slots run as that user. The tests can then run without root.
    FOLDER.mkdir(mode=0o700)
    copy(case.with_name("input"), FOLDER / "input")
    for path in [*case.glob("*.toml"), case / "Words.java"]:
        shutil.copy(path, FOLDER)
    (FOLDER / "stand-in").write_text(STAND_IN)
    (FOLDER / "stand-in").chmod(0o755)

    cluster = Cluster(binary)
    with cluster.running():
        settings = read("n1/node.toml")

    # The slots need the node's clock.
    variables = '"PATH", "LD_PRELOAD", "FAKETIME", "FAKETIME_DONT_FAKE_MONOTONIC"'
    (NODE / "node.toml").write_text(settings.replace('"PATH"', variables))

    with cluster.running():
        freeze_counts(cluster, case)
        submit_jar(cluster)
        stage_and_rebuild(cluster)
        cluster.run("masters", "backup", "state.bin")

    require(list(FOLDER.glob(".squall/staged/*")), "a later checkpoint has deleted the staged output")
    require('"s":420' not in read("rebuilding.jsonl"), "the rebuild has finished")

    # Emptying the output gives a crash just before the commit.
    (FOLDER / "staged.jsonl").write_text("")
    (NODE / "node.toml").write_text(settings)

    pack(case / "node.tar.gz")
    shutil.copyfile(FOLDER / "state.bin", case / "state.bin")
    shutil.rmtree(FOLDER)
