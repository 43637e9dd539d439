"""Kills a run after a commit. Restoring the output from before the commit gives a crash just before it.

state/                         from the killed run
uncommitted/, committed/       its output before and after the commit of the last checkpoint
stopped/state/, stopped/out/   from a stopped run
expected.txt                   the whole output
savepoint, stopped/savepoint   from the two runs, each with a `savepoint.txt` of the rows that follow it
"""

import time
from pathlib import Path

from .rows import differences, write_rows
from .run import INTERRUPTED_AT, KILL, STOP, Run, copy, require, wait_for


def commit(run: Run, share: float) -> None:
    """Extends the input, and returns between its commit and the next checkpoint."""
    run.feed(share)
    count = len((run.folder / "input/events.jsonl").read_bytes().splitlines())
    wait_for("the commit", lambda: sum(sink == "single" for sink, _ in run.rows()) >= count)

    # Sinks commit separately.
    time.sleep(1)


def take_rolled_files(case: Path) -> None:
    (case / "committed/rolled/taken").mkdir()

    for path in list(case.glob("committed/rolled/part-*")):
        # A sink creates an empty hidden file when it stages the file's first rows.
        if not (case / "uncommitted/rolled" / path.name).exists():
            (case / "uncommitted/rolled" / f".{path.name}").touch()

        # Once a reader has taken a file, only the marker shows that it was committed.
        path.rename(path.parent / "taken" / path.name)


def freeze(binary: Path, case: Path) -> None:
    topology = case / "topology.toml"

    killed = Run(binary, topology)
    killed.feed(0)
    with killed.until(KILL, "--param", "follow=true"):
        for output, share in [("uncommitted", 0.25), ("committed", 0.5)]:
            commit(killed, share)
            copy(killed.folder / "out", case / output)

    killed.save(case)
    take_rolled_files(case)

    stopped = Run(binary, topology)
    stopped.feed(0)
    with stopped.until(STOP, "--param", "follow=true"):
        commit(stopped, 0.5)

    stopped.save(case / "stopped")
    copy(stopped.folder / "out", case / "stopped/out")

    expected = Run(binary, topology).finish(INTERRUPTED_AT)
    write_rows(case / "expected.txt", expected)

    for state, output in [("state", "uncommitted"), ("state", "committed"), ("stopped/state", "stopped/out")]:
        wrong = differences(Run(binary, topology).resume(case / state, output=case / output), expected)
        require(not wrong, f"{case}: the release does not restore the output {output}: {wrong}")

    for savepoint in [case / "savepoint", case / "stopped/savepoint"]:
        write_rows(savepoint.with_suffix(".txt"), Run(binary, topology).resume(savepoint))
