"""Compares the answers of two engines, which print numbers and times in different ways."""

import json
import math
from collections import Counter
from contextlib import suppress
from datetime import UTC, datetime
from pathlib import Path

Cell = float | str
Row = tuple[Cell, ...]


def cell(value: object) -> Cell:
    """Returns a number or a time as a float, and any other value as text."""
    text = str(value)
    with suppress(ValueError):
        return float(text)
    with suppress(ValueError):
        return datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp()
    return text


def row(record: dict[str, object]) -> Row:
    return tuple(cell(value) for value in record.values())


def read_rows(file: Path) -> list[Row]:
    """Reads the lines of a log that are rows."""
    records = [json.loads(line) for line in file.read_text().splitlines() if line.startswith("{")]
    return [row(record) for record in records if list(record) not in (["warning"], ["note"])]


def read_changes(file: Path) -> list[Row]:
    """Returns the rows that remain after the Debezium events of a file."""
    copies: Counter[Row] = Counter()
    for line in file.read_text().splitlines():
        event = json.loads(line)
        for side, weight in [("before", -1), ("after", 1)]:
            if event.get(side):
                copies[row(event[side])] += weight
    return list(copies.elements())


def is_same_cell(a: Cell, b: Cell) -> bool:
    if isinstance(a, float) and isinstance(b, float):
        return math.isclose(a, b, abs_tol=1e-9)
    return a == b


def is_same(actual: list[Row], expected: list[Row]) -> bool:
    """Compares two answers in any order, with floats to nine digits. A row's first columns must identify it."""
    if len(actual) != len(expected):
        return False

    pairs = zip(sorted(actual, key=str), sorted(expected, key=str), strict=True)
    return all(len(a) == len(b) and all(map(is_same_cell, a, b)) for a, b in pairs)
