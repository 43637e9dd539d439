"""Prints messages from Confluent's serializer, and the registry's answers: `python write_avro.py > avro.json`.

Needs `confluent-kafka[avro,schemaregistry]`. The client talks to a minimal registry in this process.
"""

import base64
import json
import threading
from datetime import UTC, date, datetime, time
from decimal import Decimal
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any
from uuid import UUID

import confluent_kafka
from confluent_kafka.schema_registry import (
    Schema,
    SchemaReference,
    SchemaRegistryClient,
)
from confluent_kafka.schema_registry.avro import AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

# The first id needs more than one byte, which tests the byte order.
FIRST_ID = 300
ANSWERS: dict[str, Any] = {}


class Registry(BaseHTTPRequestHandler):
    """Registers each schema as version 1 of its subject."""

    def do_POST(self) -> None:
        schema = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        number, versions = FIRST_ID + len(ANSWERS) // 2, self.path.partition("?")[0]
        ANSWERS[f"/schemas/ids/{number}"] = schema
        ANSWERS[f"{versions}/1"] = {**schema, "id": number, "version": 1, "subject": versions.split("/")[2]}
        self.answer(200, ANSWERS[f"{versions}/1"])

    def do_GET(self) -> None:
        found = ANSWERS.get(self.path.partition("?")[0])
        self.answer(200 if found else 404, found or {"error_code": 40401, "message": "not found"})

    def answer(self, status: int, body: object) -> None:
        self.send_response(status)
        self.end_headers()
        self.wfile.write(json.dumps(body).encode())

    def log_message(self, format: str, *args: Any) -> None:
        """Keeps the requests out of the output."""


def record(name: str, **fields: Any) -> dict[str, Any]:
    members = [{"name": field, "type": kind} for field, kind in fields.items()]
    return {"type": "record", "name": name, "namespace": "plant", "fields": members}


def logical(kind: str, name: str, **options: Any) -> dict[str, Any]:
    return {"type": kind, "logicalType": name, **options}


def main() -> None:
    server = HTTPServer(("127.0.0.1", 0), Registry)
    threading.Thread(target=server.serve_forever, daemon=True).start()
    client = SchemaRegistryClient({"url": f"http://127.0.0.1:{server.server_port}"})
    messages: dict[str, str] = {}

    def write(name: str, schema: Any, value: dict[str, Any], references: list[SchemaReference] | None = None) -> None:
        serialize = AvroSerializer(client, Schema(json.dumps(schema), "AVRO", references or []))
        messages[name] = base64.b64encode(serialize(value, SerializationContext(name, MessageField.VALUE))).decode()

    write("v1", record("Reading", id="int", temp="float", note="string"), {"id": 1, "temp": 20.5, "note": "old"})
    # Version 2 promotes `id`, renames `temp`, removes `note`, adds `site` and changes the order.
    second = record("Reading", site=["null", "string"], celsius="double", id="long")
    write("v2", second, {"id": 2**53 + 1, "celsius": 21.25, "site": "Oslo"})

    at = datetime(2026, 3, 4, 10, 0, 0, 500_000, UTC)
    types: dict[str, tuple[Any, Any]] = {
        "flag": ("boolean", True),
        "text": ("string", 'a "b"\né'),
        "nan": ("double", float("nan")),
        "raw": ("bytes", b"\x00\xff"),
        "pair": ({"type": "fixed", "name": "Pair", "size": 2}, b"hi"),
        "state": ({"type": "enum", "name": "State", "symbols": ["ON", "OFF"]}, "OFF"),
        "none": (["null", "long"], None),
        "either": (["long", "string"], "x"),
        "tags": ({"type": "array", "items": "string"}, ["a", "b"]),
        "counts": ({"type": "map", "values": "long"}, {"a": 1, "b": 2}),
        "price": (logical("bytes", "decimal", precision=30, scale=2), Decimal("-12345678901234567890.50")),
        "uuid": (logical("string", "uuid"), UUID(int=1)),
        "day": (logical("int", "date"), date(1969, 12, 31)),
        "clock": (logical("int", "time-millis"), time(10, 30, 0, 250_000)),
        "millis": (logical("long", "timestamp-millis"), at),
        "micros": (logical("long", "timestamp-micros"), at.replace(microsecond=1)),
        "local": (logical("long", "local-timestamp-millis"), at.replace(tzinfo=None)),
    }
    schema = record("Types", **{name: kind for name, (kind, _) in types.items()})
    write("types", schema, {name: value for name, (_, value) in types.items()})

    money = record("Money", amount=logical("bytes", "decimal", precision=9, scale=3))
    client.register_schema("money", Schema(json.dumps(money), "AVRO"))
    to_money, to_item = SchemaReference("plant.Money", "money", 1), SchemaReference("plant.Item", "item", 1)
    client.register_schema("item", Schema(json.dumps(record("Item", cost="plant.Money")), "AVRO", [to_money]))
    write("order", record("Order", item="plant.Item"), {"item": {"cost": {"amount": Decimal("1.125")}}}, [to_item])

    version = confluent_kafka.__version__
    print(json.dumps({"confluent-kafka": version, "messages": messages, "registry": ANSWERS}, indent=1))


if __name__ == "__main__":
    main()
