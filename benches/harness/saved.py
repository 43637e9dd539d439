"""Saves timed runs to the file of `--json`, and finds them again for `--resume`."""

import json
from collections.abc import Mapping
from typing import Any

from harness.options import Options


def append(options: Options, run: Mapping[str, object]) -> None:
    """Saves the settings and the results of a run, if there is a file."""
    if options.json:
        with options.json.open("a") as file:
            print(json.dumps(run), file=file)


def find(options: Options, settings: Mapping[str, object]) -> dict[str, Any] | None:
    """With `--resume`, returns the last saved run that has these settings."""
    if not (options.resume and options.json and options.json.exists()):
        return None

    runs = map(json.loads, reversed(options.json.read_text().splitlines()))
    return next((run for run in runs if settings.items() <= run.items()), None)
