"""Installs and runs a Kafka broker, and moves lines between files and its topics."""

import shutil
from collections.abc import Generator, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from uuid import uuid4

from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaError, Producer, TopicPartition
from confluent_kafka.admin import AdminClient, NewTopic

from harness.cache import Cache, preload
from harness.cluster import NODES
from harness.process import RunError, free_port, is_listening, prepare, serve
from harness.usage import proc

VERSION = "4.3.1"
POM = Path(__file__).resolve().parents[2] / "tests/servers/src/kafka.pom.xml"
CLUSTER_ID = "c3F1YWxsLWJlbmNoLTAwMQ"
TIMEOUT = 60
JVM_OPTIONS = ["-Xmx1g", "-Djava.io.tmpdir=.", "-Dorg.slf4j.simpleLogger.defaultLogLevel=warn"]
SETTINGS = """
node.id=1
process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:{port},CONTROLLER://127.0.0.1:{controller}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller}
auto.create.topics.enable=false
log.dirs=data
log.initial.task.delay.ms=0
log.segment.delete.delay.ms=1000
offsets.topic.num.partitions=3
offsets.topic.replication.factor=1
transaction.state.log.min.isr=1
transaction.state.log.num.partitions=3
transaction.state.log.replication.factor=1
"""


@dataclass(frozen=True)
class Broker:
    """A running broker, whose topics have a partition for each node of a cluster. Use `start` to create one."""

    address: str
    process: Path
    folder: Path
    admin: AdminClient

    def connector(self, topic: str) -> dict[str, str]:
        """Returns the options of a Squall source or sink."""
        return {"type": "kafka", "brokers": self.address, "topic": topic}

    def create(self, topic: str) -> None:
        self.admin.create_topics([NewTopic(topic, NODES, 1)])[topic].result(TIMEOUT)

    @contextmanager
    def temporary_topic(self, name: str = "") -> Iterator[str]:
        """Creates a topic, by default with a random name, and deletes it when the block ends."""
        topic = name or uuid4().hex
        self.create(topic)
        try:
            yield topic
        finally:
            self.admin.delete_topics([topic])[topic].result(TIMEOUT)

    @contextmanager
    def producer(self, linger_ms: int) -> Iterator[Producer]:
        """Creates a producer that keeps its messages in order, and flushes it when the block ends."""
        producer = Producer({"bootstrap.servers": self.address, "enable.idempotence": True, "linger.ms": linger_ms})
        yield producer
        if producer.flush(TIMEOUT):
            raise RunError("the broker did not accept all messages")

    def load(self, topic: str, file: Path) -> None:
        """Creates a topic from the lines of a file unless it exists, and reads it into the page cache."""
        if topic not in self.admin.list_topics(timeout=TIMEOUT).topics:
            self.create(topic)
            with self.producer(linger_ms=50) as producer, file.open("rb") as lines:
                for number, line in enumerate(lines):
                    producer.produce(topic, line.rstrip(), partition=number % NODES)
                    # The producer's queue holds 100,000 messages.
                    if number % 50_000 == 0:
                        producer.flush(TIMEOUT)

        for segment in self.folder.glob(f"data/{topic}-*/*.log"):
            preload(segment)

    def read(self, topic: str, follow: bool = False) -> Generator[bytes]:
        """Yields the committed values of a topic, without tombstones. Stops at its end unless `follow` is set."""
        settings = {
            "bootstrap.servers": self.address,
            "group.id": "bench",
            "enable.auto.commit": False,
            "enable.partition.eof": not follow,
            "isolation.level": "read_committed",
            "fetch.queue.backoff.ms": 5,
        }
        with closing(Consumer(settings)) as consumer:
            unfinished = set(range(NODES))
            consumer.assign([TopicPartition(topic, partition, OFFSET_BEGINNING) for partition in unfinished])

            while unfinished:
                message = consumer.poll(TIMEOUT)
                if message is None:
                    raise RunError(f"no committed message arrived in {TIMEOUT} s")
                if error := message.error():
                    if error.code() != KafkaError._PARTITION_EOF:
                        raise RunError(f"cannot read {topic}: {error}")
                    unfinished.discard(message.partition())
                elif value := message.value():
                    yield value


@contextmanager
def start(cache: Cache) -> Iterator[Broker]:
    """Runs an empty broker on free loopback ports until the block ends. Its log is kept if it does not start."""
    jars = cache.entry("kafka", [POM, VERSION], lambda it: cache.fetch_jars(POM, it, f"-Dkafka.version={VERSION}"))
    java = ["java", *JVM_OPTIONS, "-cp", f"{jars}/lib/*"]

    folder = cache.run_folder("kafka")
    port = free_port()
    (folder / "settings").write_text(SETTINGS.format(port=port, controller=free_port()))
    with (folder / "format.log").open("wb") as log:
        prepare([*java, "kafka.tools.StorageTool", "format", "-c", "settings", "-t", CLUSTER_ID], folder, log)

    with ExitStack() as cleanup, serve([*java, "kafka.Kafka", "settings"], folder / "log") as server:
        server.wait_until(lambda: is_listening(port))
        cleanup.callback(shutil.rmtree, folder)

        address = f"127.0.0.1:{port}"
        # This client outlives the broker, and would log the lost connection.
        admin = AdminClient({"bootstrap.servers": address, "log_level": 0})
        yield Broker(address, proc(server.child.pid), folder, admin)
