"""The servers that the released binary connects to. All of them listen on loopback."""

import os
import re
import socket
import subprocess
import tempfile
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from confluent_kafka import Producer

from .run import require, wait_for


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
def server(command: list[str], ready: str) -> Iterator[None]:
    """Runs a server in a temporary folder, and waits until its log contains `ready`."""
    with tempfile.TemporaryDirectory() as folder:
        log = Path(folder) / "log"
        with log.open("w") as file:
            process = subprocess.Popen(command, cwd=folder, stdout=file, stderr=file)

        try:
            wait_for(command[0], lambda: ready in log.read_text())
            yield
        finally:
            process.kill()
            process.wait()


@contextmanager
def kafka() -> Iterator[str]:
    """Runs librdkafka's mock broker, which lives as long as its client."""
    client = Producer({"test.mock.num.brokers": 1})
    [broker] = client.list_topics(timeout=30).brokers.values()

    yield f"{broker.host}:{broker.port}"


@contextmanager
def redis() -> Iterator[str]:
    port = free_port()

    with server(["redis-server", "--bind", "127.0.0.1", "--port", str(port)], "Ready to accept"):
        yield f"127.0.0.1:{port}"


@contextmanager
def s3() -> Iterator[str]:
    """Runs SeaweedFS with the bucket `squall`. It accepts any access key."""
    os.environ["SQUALL_SECRET_S3"] = "test-secret"

    ports = {part: free_port() for part in ["s3", "filer", "master", "volume"]}
    command = ["weed", "-logtostderr", "server", "-dir=.", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-filer", "-s3"]
    command += ["-master.telemetry=false", "-master.peers=none", "-master.volumeSizeLimitMB=64"]
    command += ["-s3.port.iceberg=0", "-s3.iam=false", "-volume.max=20", "-volume.minFreeSpace=0"]
    for part, port in ports.items():
        command += [f"-{part}.port={port}", f"-{part}.port.grpc={free_port()}"]

    with server(command, "Start Seaweed S3 API Server"):
        # The first write creates the bucket. The server delays the second until it is ready.
        for _ in range(2):
            request(f"http://127.0.0.1:{ports['filer']}/buckets/squall/ready", b"ok")

        yield f"http://127.0.0.1:{ports['s3']}"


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
