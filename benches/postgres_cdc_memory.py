"""Measures the peak memory of `squall run --state` while the `postgres-cdc` source copies a table to a sink.

Each case loads a table, and then updates all its rows in one transaction. The state's budget is 64 MiB. The sink is
another table, a file, or a pipe that is read at 80 MB/s. Needs Linux, and the programs of PostgreSQL 14 or later.
"""

import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from harness.options import base_parser, parse
from harness.report import print_table
from postgres_cdc import Server, start_server

# The rows, the bytes of text in each, and the sink.
CASES = [
    (100_000, 2_048, "table"),
    (400_000, 2_048, "table"),
    (100_000, 2_048, "file"),
    (100_000, 2_048, "pipe"),
    (1_000_000, 0, "table"),
]
PIPE_BYTES_PER_SECOND = 80e6
SPOUT = """
name = "bench"
state.memory = "64MiB"

[spout.source]
type = "postgres-cdc"
url = { env = "SQUALL_SECRET_DB" }
table = "source"
fields = { id = "int", version = "int", body = "text" }
key = ["id"]

[sink.out]
input = "source"
"""
SINKS = {
    "table": 'type = "postgres"\nurl = { env = "SQUALL_SECRET_DB" }\ntable = "copy"\nkey = ["id"]\n',
    "file": 'type = "file"\npath = "copy.json"\nformat = "debezium-json"\n',
    "pipe": 'type = "stdout"\nformat = "debezium-json"\n',
}


def count_lines(path: Path) -> int:
    if not path.exists():
        return 0
    with path.open("rb") as file:
        return sum(1 for _ in file)


def await_rows(run: subprocess.Popen[bytes], server: Server, folder: str, sink: str, rows: int, version: int) -> None:
    """Waits until the sink has this version of every row."""

    def is_written() -> bool:
        if sink == "file":
            return count_lines(Path(folder, "copy.json")) == version * rows
        return server.sql(f"SELECT count(*) FROM copy WHERE version = {version}") == str(rows)

    while sink != "pipe" and not is_written():
        if run.poll() is not None:
            sys.exit("squall has ended")
        time.sleep(1)
    while sink == "pipe" and rows > 0:
        lines = run.stdout.readlines(1 << 20 if rows > 1_000 else 1) if run.stdout else []
        if not lines:
            sys.exit("squall has ended")
        rows -= len(lines)
        time.sleep(sum(map(len, lines)) / PIPE_BYTES_PER_SECOND)


def peak_mb(pid: int) -> int:
    status = dict(line.split(":", 1) for line in Path(f"/proc/{pid}/status").read_text().splitlines())
    return int(status["VmHWM"].split()[0]) * 1024 // 1_000_000


def measure(squall: Path, rows: int, size: int, sink: str) -> list[int]:
    """Returns the peak memory after the snapshot and after the transaction."""
    with start_server() as server, tempfile.TemporaryDirectory() as folder:
        Path(folder, "bench.toml").write_text(SPOUT + SINKS[sink])
        # The server compresses the text, which keeps its own files small.
        server.sql(
            "CREATE TABLE source (id int PRIMARY KEY, version int, body text COMPRESSION lz4);"
            "CREATE UNLOGGED TABLE copy (LIKE source INCLUDING ALL);"
            f"INSERT INTO source SELECT n, 1, rpad('', {size}, md5(n::text)) FROM generate_series(1, {rows}) n"
        )
        command = [str(squall), "run", "bench.toml", "--state", "state"]
        environment = os.environ | {"SQUALL_SECRET_DB": server.url}
        with subprocess.Popen(command, cwd=folder, env=environment, stdout=subprocess.PIPE) as run:
            try:
                await_rows(run, server, folder, sink, rows, 1)
                snapshot = peak_mb(run.pid)
                server.sql("UPDATE source SET version = 2")
                await_rows(run, server, folder, sink, rows, 2)
                return [snapshot, peak_mb(run.pid)]
            finally:
                run.kill()


def main() -> None:
    options = parse(base_parser("cdc-memory", __doc__))
    rows = ([str(cell) for cell in (*case, *measure(options.squall, *case))] for case in CASES)
    print_table(["rows", "bytes of text", "sink", "MB after the snapshot", "MB after the update"], rows)


if __name__ == "__main__":
    main()
