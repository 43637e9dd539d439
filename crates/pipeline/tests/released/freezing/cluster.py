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

import os
import shutil
import subprocess
import urllib.request
from datetime import UTC, datetime
from pathlib import Path

from .node import FOLDER, HOST, NODE, PARAM, Cluster, feed, pack, prepare, read
from .run import INTERRUPTED_AT, require, wait_for

TOKEN = "frozen-token"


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


def freeze(binary: Path, case: Path) -> None:
    require("STORM_HOME" in os.environ, "this case needs STORM_HOME")

    cluster = prepare(binary, case, datetime.fromisoformat(INTERRUPTED_AT).replace(tzinfo=UTC))
    shutil.copy(case / "Words.java", FOLDER)

    with cluster.running():
        freeze_counts(cluster, case)
        submit_jar(cluster)
        stage_and_rebuild(cluster)
        cluster.run("masters", "backup", "state.bin")

    require(list(FOLDER.glob(".squall/staged/*")), "a later checkpoint has deleted the staged output")
    require('"s":420' not in read("rebuilding.jsonl"), "the rebuild has finished")

    # Emptying the output gives a crash just before the commit.
    (FOLDER / "staged.jsonl").write_text("")

    pack(case / "node.tar.gz")
    shutil.copyfile(FOLDER / "state.bin", case / "state.bin")
    shutil.rmtree(FOLDER)
