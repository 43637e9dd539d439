"""The servers that the released binary connects to. All of them listen on loopback."""

import getpass
import os
import re
import signal
import socket
import subprocess
import tempfile
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Producer

from .run import require, wait_for

KAFKA_CLUSTER = "c3F1YWxsLXRlc3RzLTAwMQ"
KAFKA_SETTINGS = """
node.id=1
process.roles=broker,controller
log.dirs=data
auto.create.topics.enable=false
listeners=PLAINTEXT://{address},CONTROLLER://127.0.0.1:{controller}
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:{controller}
offsets.topic.num.partitions=1
offsets.topic.replication.factor=1
"""


def use_postgres() -> None:
    """Passes the server of `pg_virtualenv` to later runs."""
    require("PGPORT" in os.environ, "this case needs pg_virtualenv")

    url = "postgres://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}?sslmode=disable"
    os.environ["SQUALL_SECRET_DB"] = url.format_map(os.environ)


def psql(sql: str) -> str:
    return subprocess.check_output(["psql", "-qAtX", "--set=ON_ERROR_STOP=1"], input=sql, text=True)


def free_port() -> int:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        return int(listener.getsockname()[1])


@contextmanager
def server(command: list[str], ready: str, kept: Path | None = None) -> Iterator[None]:
    """Runs a server in a temporary folder, and waits until its log contains `ready`.

    With `kept`, the server runs in that folder instead, and gets the time to write its data when it stops.
    """
    with tempfile.TemporaryDirectory() as temporary:
        folder = kept or Path(temporary)
        folder.mkdir(exist_ok=True)

        log = folder / "log"
        with log.open("w") as file:
            process = subprocess.Popen(command, cwd=folder, stdout=file, stderr=file)

        try:
            wait_for(command[0], lambda: ready in log.read_text())
            yield
        finally:
            process.send_signal(signal.SIGTERM if kept else signal.SIGKILL)
            process.wait()


@contextmanager
def kafka() -> Iterator[str]:
    """Runs librdkafka's mock broker, which lives as long as its client."""
    client = Producer({"test.mock.num.brokers": 1})
    [broker] = client.list_topics(timeout=30).brokers.values()

    yield f"{broker.host}:{broker.port}"


@contextmanager
def real_kafka(folder: Path) -> Iterator[str]:
    """Runs a broker with the IDs of the tests' broker. Its data is in `data/`."""
    require("KAFKA_CLASS_PATH" in os.environ, "this case needs KAFKA_CLASS_PATH")
    java = ["java", "-Xmx384m", "-XX:TieredStopAtLevel=1", "-cp", os.environ["KAFKA_CLASS_PATH"]]

    address = f"127.0.0.1:{free_port()}"
    folder.mkdir(exist_ok=True)
    (folder / "server.properties").write_text(KAFKA_SETTINGS.format(address=address, controller=free_port()))

    storage = ["format", "--ignore-formatted", "--config", "server.properties", "--cluster-id", KAFKA_CLUSTER]
    subprocess.run([*java, "kafka.tools.StorageTool", *storage], cwd=folder, check=True, capture_output=True)

    with server([*java, "kafka.Kafka", "server.properties"], "Kafka Server started", folder):
        yield address


@contextmanager
def redis(folder: Path | None = None) -> Iterator[str]:
    """Runs Redis. Its data is in `appendonlydir/`."""
    port = free_port()
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--appendonly", "yes"]

    with server(command, "Ready to accept", folder):
        yield f"127.0.0.1:{port}"


@contextmanager
def nats(folder: Path) -> Iterator[str]:
    """Runs NATS with JetStream. Its data is in `data/`."""
    port = free_port()

    with server(["nats-server", "-a", "127.0.0.1", "-p", str(port), "-js", "-sd", "data"], "Server is ready", folder):
        yield f"127.0.0.1:{port}"


@contextmanager
def mysql() -> Iterator[Callable[[str], str]]:
    """Runs MySQL and passes it to later runs. Yields a function that runs a script and returns its rows."""
    port = free_port()
    os.environ["SQUALL_SECRET_DB"] = f"mysql://root@127.0.0.1:{port}/test"
    client = ["mysql", "--no-defaults", "-h127.0.0.1", f"-P{port}", "-uroot", "--batch", "--raw", "--skip-column-names"]

    with tempfile.TemporaryDirectory() as data:
        command = ["mysqld", "--no-defaults", f"--datadir={data}", f"--user={getpass.getuser()}", "--mysqlx=OFF"]
        subprocess.run([*command, "--initialize-insecure"], check=True, capture_output=True)

        command += ["--bind-address=127.0.0.1", f"--port={port}", "--socket=socket"]
        with server(command, "ready for connections"):
            subprocess.run(client, input="CREATE DATABASE test", text=True, check=True)

            yield lambda sql: subprocess.check_output([*client, "test"], input=sql, text=True)


@contextmanager
def s3(host: str = "127.0.0.1", port: int | None = None) -> Iterator[str]:
    """Runs SeaweedFS with the bucket `squall`. It accepts any access key."""
    os.environ["SQUALL_SECRET_S3"] = "test-secret"

    ports = {"s3": port or free_port(), "filer": free_port(), "master": free_port(), "volume": free_port()}
    command = ["weed", "-logtostderr", "server", "-dir=.", f"-ip={host}", f"-ip.bind={host}", "-filer", "-s3"]
    command += ["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=64"]
    command += ["-s3.port.iceberg=0", "-s3.iam=false", "-volume.max=20", "-volume.minFreeSpace=0"]
    for part, number in ports.items():
        command += [f"-{part}.port={number}", f"-{part}.port.grpc={free_port()}"]

    with server(command, "Start Seaweed S3 API Server"):
        # The first write creates the bucket. The server delays the second until it is ready.
        for _ in range(2):
            request(f"http://{host}:{ports['filer']}/buckets/squall/ready", b"ok")

        yield f"http://{host}:{ports['s3']}"


def request(url: str, content: bytes | None = None) -> bytes:
    """Reads an object, or writes `content` to it."""
    with urllib.request.urlopen(urllib.request.Request(url, content, method="PUT" if content else "GET")) as response:
        return bytes(response.read())


def download(endpoint: str, prefix: str, target: Path) -> None:
    """Copies the objects below `prefix`, including the hidden ones."""
    listing = request(f"{endpoint}/squall?list-type=2&prefix={prefix}/").decode()

    for key in re.findall("<Key>(.*?)</Key>", listing):
        path = target / key
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(request(f"{endpoint}/squall/{key}"))
