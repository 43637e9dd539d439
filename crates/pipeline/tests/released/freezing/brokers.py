"""Kills a run that reads Kafka, Redis and JetStream, and then sends further messages.

state/          from the killed run
BROKER.tar.gz   the data of each broker, with the further messages and what the sources have stored there
expected.txt    the changes that a resumed run adds

The run has read `orders-east`, `orders-west` and `orders-gone`, and has seen the deletion of the last. A new topic then
takes that name, and `orders-new` appears. Redis and JetStream have removed the messages that the run has read.
"""

import json
import socket
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from confluent_kafka import Producer
from confluent_kafka.admin import AdminClient, NewTopic

from .rows import Row, weights, write_rows
from .run import KILL, STOP, Run, archive, copy, require, wait_for
from .servers import nats, real_kafka, redis

# The source needs this long to notice that a topic is gone.
DELETION_SECONDS = 16

BEFORE = {
    "topics": [("orders-east", 4, 10), ("orders-gone", 1, 5), ("orders-west", 2, 13)],
    "pages": [("home", 2), ("shop", 1)],
    "entries": [(3, 6)],
    "messages": [(3, 6)],
}
AFTER = {
    "topics": [("orders-east", 6, 31), ("orders-gone", 2, 17), ("orders-new", 1, 13), ("orders-west", 2, 13)],
    "pages": [("home", 1), ("shop", 2)],
    "entries": [(5, 15)],
    "messages": [(5, 15)],
}


class Brokers:
    """The addresses of the servers, and their clients."""

    def __init__(self, kafka: str, redis: str, nats: str) -> None:
        self.kafka = kafka
        self.redis = redis
        self.nats = nats

    def params(self) -> list[str]:
        return [f"--param=kafka={self.kafka}", f"--param=redis={self.redis}", f"--param=nats={self.nats}"]

    def create_topic(self, topic: str, partitions: int = 1) -> None:
        admin = AdminClient({"bootstrap.servers": self.kafka})
        admin.create_topics([NewTopic(topic, partitions, 1, config={"retention.ms": "-1"})])[topic].result()

    def delete_topic(self, topic: str) -> None:
        admin = AdminClient({"bootstrap.servers": self.kafka})
        admin.delete_topics([topic])[topic].result()

    def produce(self, topic: str, messages: Iterable[object], partition: int = 0) -> None:
        producer = Producer({"bootstrap.servers": self.kafka})
        for message in messages:
            producer.produce(topic, json.dumps(message), partition=partition)

        require(producer.flush(60) == 0, f"cannot write to {topic}")

    def redis_cli(self, *args: str) -> None:
        subprocess.run(["redis-cli", "-e", "-u", f"redis://{self.redis}", *args], check=True, capture_output=True)

    def nats_request(self, subject: str, message: object) -> None:
        host, port = self.nats.split(":")
        body = json.dumps(message)

        with socket.create_connection((host, int(port)), timeout=30) as connection, connection.makefile() as lines:
            connection.sendall(f"CONNECT {{}}\r\nSUB reply 1\r\nPUB {subject} reply {len(body)}\r\n{body}\r\n".encode())
            reply = next(line for line in lines if line.startswith("{"))

        require("error" not in json.loads(reply), f"{subject} failed: {reply}")

    def append(self, ids: range) -> None:
        """Adds the same rows to the streams of Redis and JetStream."""
        for number in ids:
            self.redis_cli("XADD", "games", "*", "id", str(number))
            self.nats_request("readings", {"id": number})


@contextmanager
def running(folder: Path) -> Iterator[Brokers]:
    with real_kafka(folder / "kafka") as first, redis(folder / "redis") as second, nats(folder / "nats") as third:
        yield Brokers(first, second, third)


def orders(*ids: int) -> list[object]:
    return [{"id": number} for number in ids]


def visit(page: str) -> object:
    return {"op": "c", "before": None, "after": {"page": page}}


def send_before(brokers: Brokers) -> None:
    brokers.create_topic("orders-east", partitions=2)
    for topic in ["orders-west", "orders-gone", "visits"]:
        brokers.create_topic(topic)

    brokers.produce("orders-east", orders(1, 2, 3))
    brokers.produce("orders-east", orders(4), partition=1)
    brokers.produce("orders-gone", orders(5))
    brokers.produce("orders-west", orders(6, 7))
    brokers.produce("visits", [visit("home"), visit("home"), visit("shop")])

    brokers.nats_request("$JS.API.STREAM.CREATE.readings", {"name": "readings", "subjects": ["readings"]})
    brokers.append(range(1, 4))


def send_after(brokers: Brokers) -> None:
    for topic in ["orders-gone", "orders-new"]:
        brokers.create_topic(topic)

    brokers.produce("orders-east", orders(10))
    brokers.produce("orders-east", orders(11), partition=1)
    brokers.produce("orders-gone", orders(12))
    brokers.produce("orders-new", orders(13))
    brokers.produce("visits", [{"op": "u", "before": {"page": "home"}, "after": {"page": "shop"}}])

    brokers.append(range(4, 6))
    brokers.redis_cli("XTRIM", "games", "MAXLEN", "2")
    brokers.nats_request("$JS.API.STREAM.PURGE.readings", {"keep": 2})

    # The purge makes NATS 2.9 rewrite the consumer's file, and a stop during that leaves it empty.
    time.sleep(2)


def results(rows: list[Row]) -> dict[str, list[tuple[Any, ...]]]:
    """Returns the rows that remain of each sink's changes."""
    remaining: dict[str, list[tuple[Any, ...]]] = {}
    for (sink, line), weight in sorted(weights(rows).items()):
        remaining.setdefault(sink, []).extend([tuple(json.loads(line).values())] * abs(weight))

    return remaining


def freeze(binary: Path, case: Path) -> None:
    topology = case / "topology.toml"

    with tempfile.TemporaryDirectory() as temporary:
        folder = Path(temporary)
        run = Run(binary, topology)

        # The Kafka client's requests time out under faketime.
        with running(folder) as brokers:
            send_before(brokers)

            with run.until(KILL, *brokers.params(), real_clock=True):
                wait_for("the first results", lambda: results(run.rows()) == BEFORE)
                brokers.delete_topic("orders-gone")
                time.sleep(DELETION_SECONDS)

            send_after(brokers)

        copy(run.folder / "state", case / "state")
        archive(case / "kafka.tar.gz", folder / "kafka/data")
        archive(case / "redis.tar.gz", folder / "redis/appendonlydir")
        archive(case / "nats.tar.gz", folder / "nats/data")

        resumed = Run(binary, topology)
        copy(case / "state", resumed.folder / "state")
        with running(folder) as brokers, resumed.until(STOP, *brokers.params(), real_clock=True):
            wait_for("the further results", lambda: results(run.rows() + resumed.rows()) == AFTER)

    write_rows(case / "expected.txt", resumed.rows())
