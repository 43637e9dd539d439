"""Reads, compares and records the output of a topology."""

import json
from collections import Counter
from pathlib import Path

# The name of a subfolder of `out/`, and a line of JSON.
Row = tuple[str, str]


def read_rows(out: Path, *, unfinished: bool = False) -> list[Row]:
    files = [path for path in out.rglob("*.jsonl") if unfinished or not path.name.startswith(".")]

    return sorted((path.relative_to(out).parts[0], line) for path in files for line in path.read_text().splitlines())


def write_rows(path: Path, rows: list[Row]) -> None:
    path.write_text("".join(f"{sink} {line}\n" for sink, line in rows))


def subtract(rows: list[Row], others: list[Row]) -> list[Row]:
    """Returns `rows` without one occurrence of each row in `others`."""
    return sorted((Counter(rows) - Counter(others)).elements())


def weights(rows: list[Row]) -> Counter[Row]:
    """Counts each row. A Debezium event removes one row and adds another."""
    counts: Counter[Row] = Counter()

    for sink, line in rows:
        # The last digits of a float depend on the order of the rows.
        row = json.loads(line, parse_float=lambda text: float(f"{float(text):.9g}") + 0.0)
        changes = [(row["before"], -1), (row["after"], 1)] if "op" in row else [(row, 1)]

        for values, weight in changes:
            if values is not None:
                counts[sink, json.dumps(values)] += weight

    return counts


def differences(rows: list[Row], others: list[Row]) -> dict[Row, int]:
    """Returns the surplus of each row that the two outputs do not have equally often."""
    counts = weights(rows)
    counts.subtract(weights(others))

    return {row: count for row, count in counts.items() if count}
