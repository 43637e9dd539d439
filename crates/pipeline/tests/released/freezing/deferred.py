"""Kills a run whose last checkpoint has staged rows for a sink without transactions.

state/          from the killed run
printed.jsonl   the standard output of a resumed run, which begins with the staged rows
"""

import subprocess
from pathlib import Path

from .run import FOLLOW, KILL, RESUMED_AT, Run, copy, environment, require, wait_for


def freeze(binary: Path, case: Path) -> None:
    run = Run(binary, case / "topology.toml")
    run.feed(0.5)

    with run.until(KILL, FOLLOW):
        wait_for("the alerts", lambda: (run.folder / "stdout").read_text().count("firing") == 2)

    copy(run.folder / "state", case / "state")

    run.feed(1)
    printed = subprocess.check_output(run.command(), cwd=run.folder, env=environment(RESUMED_AT), text=True)
    require(printed.count("firing") == 2, f"{case}: the last checkpoint has no staged rows:\n{printed}")
    (case / "printed.jsonl").write_text(printed)
