"""Measures the longest pause of a result and of a PostgreSQL sink while `squall apply` rebuilds a GROUP BY.

A followed file has the history, and grows during the edit. Both outputs are checked afterwards. Needs the programs of
PostgreSQL 13 or later. As root, that server runs as the user `postgres`.
"""

import itertools
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from harness.cluster import Pipeline, write_pipeline
from harness.options import base_parser, parse, positive_int
from harness.process import wait_for
from harness.report import figure, print_table
from postgres_cdc import Server, start_server
from results import Node, start_node

KEYS = 10_000
RATE = 1_000
BATCH_ROWS = 10
POLL_SECONDS = 0.02
TIMEOUT_SECONDS = 3_600


def pipeline(sales: Path, factor: int) -> Pipeline:
    url = {"env": "SQUALL_SECRET_DB"}
    fields = {"shop": "int", "cents": "int"}
    return {
        "name": "bench",
        "source": {"sales": {"type": "file", "path": str(sales), "follow": True, "fields": fields}},
        "bolt": {"totals": {"sql": f"SELECT shop, sum(cents * {factor}) AS total FROM sales GROUP BY shop"}},
        "result": {"totals": {}},
        "sink": {"out": {"type": "postgres", "input": "totals", "url": url, "table": "totals", "key": ["shop"]}},
    }


def write_history(sales: Path, rows: int) -> None:
    """Gives each shop the same number of sales of one cent."""
    block = "".join(f"{shop},1\n" for shop in range(KEYS))
    with sales.open("w") as file:
        file.write("shop,cents\n")
        file.writelines(itertools.repeat(block, rows // KEYS))


def append(sales: Path, stop: threading.Event) -> int:
    """Adds sales until `stop` is set, and returns their number. Each batch has one for shop 0."""
    start = time.monotonic()
    rows = 0
    with sales.open("a") as file:
        while not stop.wait(start + rows / RATE - time.monotonic()):
            shops = [0, *(1 + (rows + row) % (KEYS - 1) for row in range(1, BATCH_ROWS))]
            file.write("".join(f"{shop},1\n" for shop in shops))
            file.flush()
            rows += BATCH_ROWS
    return rows


def longest_pause(read: Callable[[], object], stop: threading.Event) -> float:
    """Returns the longest time for which `read` gives no new value."""
    longest = 0.0
    latest = read()
    changed = time.monotonic()

    while not stop.wait(POLL_SECONDS):
        value = read()
        longest = max(longest, time.monotonic() - changed)
        if value is not None and value != latest:
            latest = value
            changed = time.monotonic()
    return longest


@contextmanager
def table_reader(server: Server) -> Iterator[Callable[[], object]]:
    """Yields a function that reads the total of shop 0 through one connection."""
    command = [str(server.programs / "psql"), "-XAtq", server.url]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as psql:

        def read() -> str:
            assert psql.stdin and psql.stdout
            print("SELECT total FROM totals WHERE shop = 0;", file=psql.stdin, flush=True)
            return psql.stdout.readline()

        yield read


def await_sum(node: Node, server: Server, expected: int) -> None:
    """Waits until the totals of both outputs add up to `expected`."""
    query = "SELECT sum(total) AS total FROM bench.totals"
    wait_for(lambda: server.sql("SELECT sum(total) FROM totals") == str(expected), TIMEOUT_SECONDS)
    wait_for(lambda: node.cluster.call("sql", "--cluster", query)["total"] == expected)


def measure(squall: Path, server: Server, history: int) -> list[str]:
    server.sql("DROP TABLE IF EXISTS totals; CREATE TABLE totals (shop bigint PRIMARY KEY, total bigint)")

    with start_node(squall, f"SQUALL_SECRET_DB={server.url}") as node, table_reader(server) as read_table:
        folder = node.cluster.folder
        sales = folder / "sales.csv"
        write_history(sales, history)
        node.cluster.call("apply", write_pipeline(pipeline(sales, 1), folder))
        await_sum(node, server, history)

        stop = threading.Event()
        with ThreadPoolExecutor() as threads:
            added = threads.submit(append, sales, stop)
            readers = [lambda: node.get("/bench/totals?shop=0").get("rows"), read_table]
            pauses = [threads.submit(longest_pause, read, stop) for read in readers]

            try:
                start = time.monotonic()
                node.cluster.call("apply", write_pipeline(pipeline(sales, 2), folder))
                seconds = time.monotonic() - start
                # The first checkpoints of the new version belong to the edit.
                time.sleep(5)
            finally:
                stop.set()

        await_sum(node, server, 2 * (history + added.result()))
        return [f"{history:,}", figure(seconds), *(figure(pause.result()) for pause in pauses)]


def main() -> None:
    parser = base_parser("edit", __doc__)
    parser.add_argument(
        "--rows",
        metavar="N",
        type=positive_int,
        nargs="+",
        default=[5_000_000, 50_000_000],
        help="sizes of the history (default: %(default)s)",
    )
    options = parse(parser)
    if any(rows % KEYS for rows in options.rows):
        sys.exit(f"--rows must be multiples of {KEYS}, the number of keys")

    with start_server() as server:
        rows = [measure(options.squall, server, history) for history in options.rows]

    print(f"{KEYS:,} keys and {RATE:,} new rows a second, on {options.cores} core(s). Times are seconds.")
    print_table(["Rows of history", "apply", "Longest pause of the result", "of the sink"], rows)


if __name__ == "__main__":
    main()
