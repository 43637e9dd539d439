"""Measures the latency of exactly-once output from Kafka to Kafka, on three masters and three workers."""

import json
import shutil
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import islice
from statistics import median, quantiles
from threading import Event

from harness import cluster, kafka
from harness.options import Options, add_pairing, base_parser, parse, positive_int
from harness.process import RunError
from harness.report import print_table, spread
from harness.suite import alternate
from harness.usage import cpu_seconds

# The `[checkpoints]` section of each variant.
INTERVALS = {"default": {}, "1s": {"interval": "1s"}}
WARM_UP_SECONDS = 10
HEADINGS = ["p50, ms", "p99, ms", "cluster's cores", "broker's cores"]


def send(broker: kafka.Broker, topic: str, rows: int, rate: int, stop: Event) -> None:
    """Sends rows on a fixed schedule. Each has the time at which it was due, so a stalled sender hides no delay."""
    with broker.producer(linger_ms=0) as producer:
        started = time.monotonic()
        for number in range(rows):
            due = started + number / rate
            if stop.wait(due - time.monotonic()):
                return
            producer.produce(topic, json.dumps({"id": number, "due": due}), partition=number % cluster.NODES)
            producer.poll(0)


def latencies(broker: kafka.Broker, source: str, sink: str, rows: int, rate: int) -> list[float]:
    """Sends rows to `source`, and returns the milliseconds until each was read from `sink`, in the order of sending."""
    stop = Event()
    with ThreadPoolExecutor() as pool, closing(broker.read(sink, follow=True)) as values:
        sender = pool.submit(send, broker, source, rows, rate, stop)
        try:
            arrivals = [(value, time.monotonic()) for value in islice(values, rows)]
        finally:
            stop.set()
            sender.result()

    times = sorted((json.loads(value)["due"], arrived) for value, arrived in arrivals)
    return [(arrived - due) * 1000 for due, arrived in times]


def measure(options: Options, broker: kafka.Broker, running: cluster.Cluster, interval: str) -> list[float]:
    """Returns the figures of `HEADINGS` for one run. Raises `RunError` unless each row is written exactly once."""
    rows = (WARM_UP_SECONDS + options.seconds) * options.rate
    with broker.temporary_topic() as source, broker.temporary_topic() as sink:
        pipeline = {
            "name": "copy",
            "checkpoints": INTERVALS[interval],
            "spout": {"events": {**broker.connector(source), "fields": {"id": "int", "due": "float"}}},
            "sink": {"out": {**broker.connector(sink), "input": "events"}},
        }
        processes = [*running.submit(pipeline), *running.workers, *running.masters]

        def clocks() -> list[float]:
            return [time.monotonic(), sum(map(cpu_seconds, processes)), cpu_seconds(broker.process)]

        before = clocks()
        delays = latencies(broker, source, sink, rows, options.rate)[WARM_UP_SECONDS * options.rate :]
        wall, cluster_cpu, broker_cpu = (new - old for old, new in zip(before, clocks(), strict=True))

        running.call("kill", "copy", "--wait")
        if sorted(json.loads(value)["id"] for value in broker.read(sink)) != list(range(rows)):
            raise RunError("the output has missing or repeated rows")

    return [median(delays), quantiles(delays, n=100)[98], cluster_cpu / wall, broker_cpu / wall]


def main() -> None:
    parser = base_parser("latency", __doc__)
    add = parser.add_argument
    add("--rate", metavar="N", type=positive_int, default=1_000, help="rows per second (default: %(default)s)")
    add("--seconds", metavar="S", type=positive_int, default=30, help="measured time of a run (default: %(default)s)")
    add_pairing(parser)
    parser.set_defaults(peers=[])
    options = parse(parser)
    if options.rate * options.seconds < 100:
        parser.error("the 99th percentile needs at least 100 rows; raise --rate or --seconds")

    runs = [(interval, engine) for interval in INTERVALS for engine in options.engines()]
    results: dict[tuple[str, str], list[list[float]]] = {run: [] for run in runs}
    with kafka.start(options.cache) as broker:
        for number in range(1, options.rounds + 1):
            for interval, engine in alternate(runs, number):
                label = f"round {number}: {interval} interval on {engine}"
                folder = options.cache.run_folder(f"{engine}-latency")
                try:
                    with cluster.start(options.binary(engine), folder) as running:
                        results[interval, engine].append(measure(options, broker, running, interval))
                except (RunError, TimeoutError) as error:
                    sys.exit(f"{label}: failed: {error} (see {folder})")
                shutil.rmtree(folder)
                print(f"{label}: correct", file=sys.stderr)

    print(f"\n{options.rate:,} rows/s, {options.cores} cores; median (min–max) of {options.rounds} rounds.")
    rows = ([*run, *map(spread, zip(*rounds, strict=True))] for run, rounds in results.items())
    print_table(["interval", "engine", *HEADINGS], rows)


if __name__ == "__main__":
    main()
