"""The Python components of the topology."""

import time
from collections import Counter, deque
from dataclasses import dataclass
from datetime import timedelta
from fractions import Fraction
from pathlib import Path


def numbers(position):
    """Yields ten rows. Pauses after five in a run that will be interrupted."""
    for n in range(position["next"] if position else 0, 10):
        while n == 5 and Path("interrupted").exists():
            time.sleep(0.05)
            yield None

        yield {"n": n}, {"next": n + 1}


def label(count):
    return f"{count} rows"


def remember(row, state):
    """Stores values of the types that need no `pickle` option."""
    state.setdefault("first", (row["at"], row["due"].date(), row["price"], row["raw"], row["doc"], row["temp"]))
    state.setdefault("kinds", Counter())[row["kind"]] += 1
    state.setdefault("ids", deque(maxlen=20)).append(row["id"])
    state["sum"] = state.get("sum", 0) + Fraction(row["id"], 7)

    if row["id"] > 90:
        values = [*state["first"], sorted(state["kinds"].items()), *state["ids"], state["sum"]]
        yield {"id": row["id"], "stored": " ".join(map(str, values))}


@dataclass
class Total:
    value: int = 0


def add(row, state):
    total = state.setdefault("total", Total())
    total.value += row["id"]

    return {"id": row["id"], "total": total.value}


class Reminder:
    def process(self, row, state, timers):
        if row["id"] % 4 == 0:
            due = row["at"] + timedelta(minutes=1)
            state[due] = row["id"]
            timers.set(due)

    def on_timer(self, key, at, state, timers):
        return {"id": state.pop(at), "due": at}
