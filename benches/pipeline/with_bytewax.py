"""Runs a job on Bytewax, with one worker. Usage: with_bytewax.py JOB INPUT OUTPUT"""

import sys
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import BinaryIO

import bytewax.operators as op
import orjson
from bytewax.connectors.files import FileSource
from bytewax.dataflow import Dataflow
from bytewax.operators.windowing import EventClock, TumblingWindower, count_window
from bytewax.outputs import DynamicSink, StatelessSinkPartition
from bytewax.run import cli_main

EPOCH = datetime.fromtimestamp(0, UTC)
WINDOW = timedelta(seconds=10)
MAX_DELAY = timedelta(seconds=2)
# Windows have a fixed cost for each key in each batch, so they need large batches.
BATCH_SIZE = {"etl": 1_000, "window": 100_000}

Row = dict[str, object]


# The type checker runs without Bytewax, so it cannot see the two base classes.
@dataclass
class Writer(StatelessSinkPartition):  # type: ignore[misc]
    file: BinaryIO

    def write_batch(self, rows: list[Row]) -> None:
        self.file.writelines(orjson.dumps(row, option=orjson.OPT_APPEND_NEWLINE) for row in rows)


@dataclass
class UnsyncedSink(DynamicSink):  # type: ignore[misc]
    """Replaces Bytewax's file sink, which syncs to disk after every batch."""

    file: BinaryIO

    def build(self, *_: object) -> Writer:
        return Writer(self.file)


def project(lines: list[str]) -> list[Row]:
    return [
        {"ad_id": event["ad_id"], "event_time": event["event_time"], "ad_type": event["ad_type"].upper()}
        for event in map(orjson.loads, lines)
        if event["event_type"] == "view"
    ]


def view_times(lines: list[str]) -> list[tuple[str, datetime]]:
    return [
        (event["ad_id"], datetime.fromisoformat(event["event_time"]))
        for event in map(orjson.loads, lines)
        if event["event_type"] == "view"
    ]


def window_row(item: tuple[str, tuple[int, int]]) -> Row:
    ad_id, (index, views) = item
    return {"ad_id": ad_id, "window_start": EPOCH + index * WINDOW, "views": views}


def main() -> None:
    job, source, output = sys.argv[1:]
    flow = Dataflow(job)
    lines = op.input("read", flow, FileSource(source, batch_size=BATCH_SIZE[job]))
    if job == "etl":
        rows = op.flat_map_batch("project", lines, project)
    else:
        # By default the watermark also advances with the wall clock, so a pause would make events late.
        clock = EventClock(lambda view: view[1], MAX_DELAY, now_getter=lambda: EPOCH, to_system_utc=lambda _: None)
        views = op.flat_map_batch("views", lines, view_times)
        counts = count_window("count", views, clock, TumblingWindower(WINDOW, EPOCH), lambda view: view[0])
        rows = op.map("row", counts.down, window_row)
    with open(output, "wb", buffering=1 << 16) as file:
        op.output("write", rows, UnsyncedSink(file))
        cli_main(flow)


if __name__ == "__main__":
    main()
