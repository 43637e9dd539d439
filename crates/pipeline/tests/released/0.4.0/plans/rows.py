"""The script of the `python` and `shell` sources. It is only hashed."""

from collections.abc import Iterator


def numbers(position: int | None) -> Iterator[tuple[dict[str, int], int]]:
    yield {"id": position or 0}, 1
