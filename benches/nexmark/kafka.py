"""Runs Nexmark queries from Kafka to Kafka, exactly once, on a Squall cluster, in one process and on a Flink cluster."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from harness import flink, flink_cluster, kafka
from harness.options import Options, parse
from harness.usage import Usage, cpu_seconds
from nexmark.cluster_suite import ClusterSuite, Engine, Job, cluster_parser, measure
from nexmark.suite import MINI_BATCHES, flink_script

INTERVAL = "1s"
# Flink first runs the query on this many events, so that the JVM has compiled its code.
JVM_WARM_UP_EVENTS = 1_000_000
FLINK_SOURCE = {"scan.startup.mode": "earliest-offset", "scan.bounded.mode": "latest-offset"}
FLINK_SINK = {
    "sink.delivery-guarantee": "exactly-once",
    # The default strategy registers a new transactional ID for each checkpoint.
    "sink.transaction-naming-strategy": "POOLING",
    # Flink's default exceeds the broker's limit.
    "properties.transaction.timeout.ms": "900000",
    # This matches Squall's client. The Java client's default is 16 KiB.
    "properties.batch.size": "1000000",
}


def input_topic(job: Job, table: str) -> str:
    return f"{job.data.name}-{table}"


def output_topic(job: Job) -> str:
    return f"{job.folder.parent.name}-{job.folder.name}"


class KafkaSuite(ClusterSuite):
    connector = "kafka"

    def __init__(self, options: Options, broker: kafka.Broker) -> None:
        super().__init__(options)
        self.broker = broker

    def pipeline(self, job: Job) -> dict[str, Any]:
        def connect(component: dict[str, Any], topic: str) -> None:
            del component["path"], component["shared"]
            component.update(self.broker.connector(topic))

        pipeline = super().pipeline(job)
        for table, source in pipeline["spout"].items():
            connect(source, input_topic(job, table))
            source["bounded"] = True
        connect(pipeline["sink"]["out"], output_topic(job))
        return {**pipeline, "params": {}, "checkpoints": {"interval": INTERVAL}}

    @contextmanager
    def start(self, engine: str, folder: Path) -> Iterator[Engine]:
        if engine in flink_cluster.BACKENDS:
            settings = {**MINI_BATCHES, "execution.checkpointing.interval": INTERVAL}
            warm_up_events = min(self.options.events, JVM_WARM_UP_EVENTS)
            with flink_cluster.start(self.options, engine, folder, settings) as cluster:
                yield Engine(lambda job: cluster.run(self._script(job), job.folder), cluster.usage, warm_up_events)
        else:
            with super().start(engine, folder) as running:
                yield running

    def execute(self, engine: Engine, job: Job) -> Usage:
        for table in self.pipeline(job)["spout"]:
            self.broker.load(input_topic(job, table), job.data / f"{table}.jsonl")

        with self.broker.temporary_topic(output_topic(job)) as topic, job.output.open("wb") as output:
            before = cpu_seconds(self.broker.process)
            usage = measure(engine, job)
            usage["broker"] = cpu_seconds(self.broker.process) - before

            output.writelines(value + b"\n" for value in self.broker.read(topic))
        return usage

    def _script(self, job: Job) -> str:
        client = {"connector": "kafka", "properties.bootstrap.servers": self.broker.address}
        sink = {**client, **FLINK_SINK, "topic": output_topic(job), "sink.transactional-id-prefix": output_topic(job)}
        return flink_script(
            job.query,
            lambda table: flink.with_clause({**client, **FLINK_SOURCE, "topic": input_topic(job, table)}, "json"),
            lambda encoding: flink.with_clause(sink, encoding),
        )


def main() -> None:
    parser = cluster_parser("kafka", __doc__, peers=list(flink_cluster.BACKENDS))
    parser.add_argument("--heap", metavar="SIZE", default="2g", help="of each Flink process (default: %(default)s)")
    options = parse(parser)

    with kafka.start(options.cache) as broker:
        KafkaSuite(options, broker).run()


if __name__ == "__main__":
    main()
