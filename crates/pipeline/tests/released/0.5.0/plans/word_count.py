"""Storm's word count: a source of sentences, a bolt that splits them, and a bolt that counts each word."""

from __future__ import annotations

import itertools
import time
from collections.abc import Iterator

SENTENCES = ["rain comes before the wind", "the wind turns the tide", "the tide lifts every boat"]


def sentences(position: int | None) -> Iterator[tuple[dict[str, str], int]]:
    """Yield ten sentences a second, for ever."""
    for number in itertools.count(position or 0):
        time.sleep(0.1)
        yield {"sentence": SENTENCES[number % len(SENTENCES)]}, number + 1


def split(row: dict[str, str]) -> list[dict[str, str]]:
    """Return a row for each word of a sentence."""
    return [{"word": word} for word in row["sentence"].split()]


def count(row: dict[str, str], state: dict[str, int]) -> dict[str, str | int]:
    """Return the number of times that the word has occurred so far."""
    state["count"] = state.get("count", 0) + 1
    return {"word": row["word"], "count": state["count"]}
