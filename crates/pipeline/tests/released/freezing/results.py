"""Kills a node from `squall init` that has a bucket, results, a token for them, and a secret with an earlier value.

sales     was applied, and has three results. Its total has been 10, 7 and 4.
keyed     was applied, and follows `sales.totals`
behind    is a copy of `keyed`
keyless   was applied, and follows `sales.total`
large     has 4,000 keys, most of whose state is in the bucket
killed    was killed with a sum of 6

node.tar.gz     the node's folder `n1/` without its large packages and its slots, and the topologies' input and output
bucket.tar.gz   the objects of the bucket, in `state/`
results.token   a token that can read only `sales.totals` and `sales.total`
full.tar        a full backup from when `large` was the only topology
state.bin       a backup of the masters' state, from just before the kill
recovery.key    the key of both backups

All keys and tokens are valid only for this cluster.
"""

import shutil
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from .node import FOLDER, NODE, PARAM, Cluster, feed, pack, prepare, read
from .run import archive, require, wait_for
from .servers import download, s3

# The masters store the bucket's address and key, so the tests must offer the same.
S3_HOST = "127.0.5.1"
S3_PORT = 18333
S3_KEY = {"AWS_ACCESS_KEY_ID": "test-id", "AWS_SECRET_ACCESS_KEY": "test-secret"}

# The server of results keeps the real clock, so the node's certificates must still be valid.
AGE = timedelta(days=30)

# A new leader allows large files only after the workers have had this long to connect.
RECONNECT_SECONDS = 4


def extend_large(count: int) -> None:
    feed("large-in.jsonl", count)
    wait_for("a further row", lambda: f'"n":{count}' in read("large.jsonl"))


def freeze_large(cluster: Cluster, endpoint: str) -> None:
    cluster.env |= S3_KEY
    cluster.run("masters", "bucket", "set", "s3://squall/state", "--endpoint", endpoint)
    time.sleep(RECONNECT_SECONDS)

    feed("large-in.jsonl", 4000)
    cluster.submit("large.toml", "--wait")
    wait_for("the keys", lambda: '"keys":4000' in read("large.jsonl"))

    # A backup takes a checkpoint only once a later one shows that its output is committed.
    extend_large(4001)
    extend_large(4002)

    # `apply` would add the whole binary to the backup.
    cluster.run("masters", "backup", "--full", "full.tar")


def freeze_killed(cluster: Cluster) -> None:
    feed("killed-in.jsonl", 3)
    cluster.submit("killed.toml", "--wait")
    wait_for("the sum", lambda: '"s":6' in read("killed.jsonl"))

    cluster.run("kill", "killed", "--wait")


def sell(*sales: tuple[str, int]) -> None:
    with (FOLDER / "sales-in.jsonl").open("a") as file:
        file.write("".join(f'{{"shop":"{shop}","cents":{cents}}}\n' for shop, cents in sales))


def await_rows(cluster: Cluster, query: str, expected: str) -> None:
    wait_for(f"{expected} from {query}", lambda: cluster.query(query) == expected)


def store_token(cluster: Cluster, name: str, *flags: str) -> str:
    token = cluster.run("tokens", "create", name, "--results", "sales.totals,sales.total").strip()
    cluster.run("secrets", "set", "sales", "--for", "keyed,behind,keyless", *flags, stdin=token)

    return token


def freeze_results(cluster: Cluster, case: Path) -> None:
    sell(("a", 5), ("b", 2), ("c", 3))
    cluster.run("apply", "sales.toml", PARAM)
    await_rows(cluster, "SELECT cents FROM sales.total", "10")

    store_token(cluster, "earlier")
    cluster.run("apply", "keyed.toml", "behind.toml", "keyless.toml")
    await_rows(cluster, "SELECT least FROM keyless.summary", "10")

    for sale, total in [(("c", -3), "7"), (("a", -3), "4")]:
        sell(sale)
        await_rows(cluster, "SELECT least FROM keyless.summary", total)

    for name in ["keyed", "behind"]:
        await_rows(cluster, f"SELECT n, cents FROM {name}.summary", "2,4")

    await_rows(cluster, "SELECT n, cents FROM keyless.summary", "3,21")

    (case / "results.token").write_text(store_token(cluster, "reports", "--wait"))


def freeze(binary: Path, case: Path) -> None:
    cluster = prepare(binary, case, datetime.now(UTC) - AGE)

    with s3(S3_HOST, S3_PORT) as endpoint:
        with cluster.running():
            freeze_large(cluster, endpoint)
            freeze_killed(cluster)
            freeze_results(cluster, case)
            cluster.run("masters", "backup", "state.bin")

        download(endpoint, "state", FOLDER / "bucket")

    require(list(FOLDER.glob("bucket/state/*/*/large*/*")), "the bucket has no checkpoint file")
    archive(case / "bucket.tar.gz", FOLDER / "bucket/state")

    pack(case / "node.tar.gz")
    for path in [FOLDER / "full.tar", FOLDER / "state.bin", NODE / "recovery.key"]:
        shutil.copyfile(path, case / path.name)

    shutil.rmtree(FOLDER)
