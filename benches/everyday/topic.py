"""Puts a table into a Kafka topic as Avro, with a schema registry that has only its schema."""

import json
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlencode

from harness import kafka, process
from harness.cache import preload
from harness.options import Options

NAME = "sales"


@dataclass(frozen=True)
class Topic:
    """The addresses of the topic's broker and registry."""

    brokers: str
    registry: str

    def __str__(self) -> str:
        """Returns the URL from which a query reads the topic."""
        return f"kafka://{self.brokers}/{NAME}?{urlencode({'bounded': 'true', 'schema_registry.url': self.registry})}"

    def options(self) -> str:
        """Returns the options of a source or sink, in TOML."""
        place = f'type = "kafka", brokers = "{self.brokers}", topic = "{NAME}"'
        return f'{place}, format = "avro", schema_registry.url = "{self.registry}"'


class Registry(BaseHTTPRequestHandler):
    """Answers each request with the schema that was posted last."""

    schema = ""

    def do_POST(self) -> None:
        Registry.schema = json.loads(self.rfile.read(int(self.headers["Content-Length"])))["schema"]
        self.do_GET()

    def do_GET(self) -> None:
        body = json.dumps({"id": 1, "version": 1, "subject": f"{NAME}-value", "schema": self.schema}).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serve(options: Options, file: Path, fields: str) -> Iterator[Topic]:
    """Serves the rows of a file until the block ends. `fields` declares their types in TOML."""
    with kafka.start(options.cache) as broker, ThreadingHTTPServer(("127.0.0.1", 0), Registry) as registry:
        threading.Thread(target=registry.serve_forever, daemon=True).start()
        topic = Topic(broker.address, f"http://127.0.0.1:{registry.server_port}")
        broker.create(NAME)

        folder = options.cache.run_folder("topic")
        source = f'source.rows = {{ type = "file", path = {json.dumps(str(file))}, fields = {fields} }}'
        (folder / "load.toml").write_text(f'name = "load"\n{source}\nsink.out = {{ input = "rows", {topic.options()} }}')
        process.prepare([options.squall, "run", "load.toml"], folder)
        shutil.rmtree(folder)

        for segment in broker.folder.glob(f"data/{NAME}-*/*.log"):
            preload(segment)
        try:
            yield topic
        finally:
            registry.shutdown()
