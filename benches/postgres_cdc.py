"""Measures the `postgres-cdc` source against PostgreSQL's own clients, on a server that it starts.

The snapshot is compared with `COPY TO`, and the change stream with `pg_recvlogical`. Both discard their output. Squall's
time is that of a whole `squall run --state`, until a checkpoint has committed a sum over all rows. It includes the start of
the process, and storing every row. Exits with 1 if the median of a ratio is below 0.5.

Needs the programs of PostgreSQL 13 or later. As root, the server runs as the user `postgres`.
"""

import json
import os
import shutil
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from harness.options import base_parser, parse, positive_int
from harness.process import free_port
from harness.report import Comparison, print_comparisons

MIN_RATIO = 0.5
ROWS_PER_TRANSACTION = 100
PIPELINE = """
name = "bench"
checkpoints.interval = "100ms"

[spout.accounts]
type = "postgres-cdc"
url = { env = "SQUALL_SECRET_DB" }
table = "accounts"
fields = { id = "int", owner = "text", balance = "int", at = "timestamp" }
key = ["id"]
slot = "bench"
publication = "bench"

[bolt.total]
sql = "SELECT sum(balance) AS total FROM accounts"

[sink.out]
type = "stdout"
input = "total"
format = "debezium-json"
"""


@dataclass
class Server:
    """A running PostgreSQL server."""

    programs: Path
    url: str

    def run(self, program: str, *args: str) -> float:
        """Returns the time that a client takes."""
        start = time.perf_counter()
        subprocess.run([self.programs / program, "--dbname", self.url, *args], check=True, stdout=subprocess.DEVNULL)
        return time.perf_counter() - start

    def sql(self, script: str) -> str:
        psql = [str(self.programs / "psql"), "-XAtq", "--set=ON_ERROR_STOP=1", self.url]
        return subprocess.run(psql, input=script, check=True, stdout=subprocess.PIPE, text=True).stdout.strip()


@contextmanager
def start_server() -> Iterator[Server]:
    installed = sorted(Path("/usr/lib/postgresql").glob("*/bin/initdb")) or [Path(shutil.which("initdb") or "initdb")]
    programs, user = installed[-1].parent, "postgres" if os.geteuid() == 0 else None
    port = free_port()
    with tempfile.TemporaryDirectory() as folder:
        if user:
            shutil.chown(folder, user)

        def control(program: str, *args: str) -> None:
            command = [str(programs / program), "-D", "data", *args]
            subprocess.run(command, check=True, cwd=folder, user=user, stdout=subprocess.DEVNULL)

        control("initdb", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-sync")
        settings = "-c listen_addresses=127.0.0.1 -c wal_level=logical -c fsync=off -c autovacuum=off"
        control("pg_ctl", "--wait", "--log=log", "-o", f"-p {port} -k {folder} {settings}", "start")
        try:
            yield Server(programs, f"postgres://postgres@127.0.0.1:{port}/postgres")
        finally:
            control("pg_ctl", "--mode=immediate", "stop")


def follow(squall: Path, server: Server, folder: str, total: int) -> float:
    """Returns the time until a run prints `total`, and stops the run."""
    command = [str(squall), "run", "bench.toml", "--state", "state"]
    environment = os.environ | {"SQUALL_SECRET_DB": server.url}
    start = time.perf_counter()
    with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE, text=True) as run:
        try:
            if not any((json.loads(line)["after"] or {}).get("total") == total for line in run.stdout or []):
                sys.exit(f"squall ended before the total was {total}")
            return time.perf_counter() - start
        finally:
            run.terminate()


def measure(squall: Path, rows: int) -> dict[str, tuple[float, float]]:
    """Returns the seconds of Squall and of the baseline, for the snapshot and for an update of every row."""
    with start_server() as server, tempfile.TemporaryDirectory() as folder:
        Path(folder, "bench.toml").write_text(PIPELINE)
        server.sql(
            "CREATE TABLE accounts (id bigint PRIMARY KEY, owner text, balance bigint, at timestamptz);"
            f"INSERT INTO accounts SELECT n, 'owner ' || n, 1, now() FROM generate_series(1, {rows}) n;"
            "VACUUM ANALYZE accounts; CREATE PUBLICATION bench FOR TABLE accounts;"
        )
        snapshot = follow(squall, server, folder, rows), server.run("psql", "-Xc", "COPY accounts TO STDOUT")

        server.sql("SELECT pg_create_logical_replication_slot('baseline', 'pgoutput')")
        update = "UPDATE accounts SET balance = 2 WHERE id > {} AND id <= {};\n"
        server.sql("".join(update.format(n, n + ROWS_PER_TRANSACTION) for n in range(0, rows, ROWS_PER_TRANSACTION)))
        end = server.sql("SELECT pg_current_wal_flush_lsn()")
        options = ["--slot=baseline", "--start", f"--endpos={end}", "--file=/dev/null", "--fsync-interval=0"]
        baseline = server.run("pg_recvlogical", *options, "-oproto_version=1", "-opublication_names=bench")
        return {"snapshot": snapshot, "stream": (follow(squall, server, folder, 2 * rows), baseline)}


def main() -> None:
    parser = base_parser("cdc", __doc__)
    add = parser.add_argument
    add("--rows", metavar="N", type=positive_int, default=1_000_000, help="rows in the table (default: %(default)s)")
    add("--rounds", metavar="N", type=positive_int, default=3, help="each has a new server (default: %(default)s)")
    options = parse(parser)

    rounds = [measure(options.squall, options.rows) for _ in range(options.rounds)]
    comparisons = []
    for name, baseline in [("snapshot", "COPY TO"), ("stream", "pg_recvlogical")]:
        own, other = ([options.rows / it[name][side] for it in rounds] for side in (0, 1))
        comparisons.append(Comparison(name, own, baseline, other))
    print_comparisons(comparisons)

    for name in rounds[0]:
        if statistics.median(it[name][1] / it[name][0] for it in rounds) < MIN_RATIO:
            sys.exit(f"{name}: the ratio is below {MIN_RATIO}")


if __name__ == "__main__":
    main()
