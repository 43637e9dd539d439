"""Stops a run whose checkpoint has the format for large state.

state.tar.gz   the folder `state/`, which is too large to keep unpacked
expected.txt   the changes that a resumed run adds
"""

from pathlib import Path

from .rows import differences, write_rows
from .run import FOLLOW, INTERRUPTED_AT, STOP, Run, archive, require

MAX_UNINDEXED_BYTES = 4 << 20


def freeze(binary: Path, case: Path) -> None:
    topology = case / "topology.toml"
    run = Run(binary, topology)
    run.feed(0.5)

    with run.until(STOP, FOLLOW):
        run.wait_for_checkpoints(4)

    sizes = [path.stat().st_size for path in run.folder.glob("state/checkpoints/*")]
    require(max(sizes) > MAX_UNINDEXED_BYTES, "no run is large enough for an index file")
    archive(case / "state.tar.gz", run.folder / "state")

    expected = Run(binary, topology).resume(run.folder / "state")
    write_rows(case / "expected.txt", expected)

    wrong = differences(run.rows() + expected, Run(binary, topology).finish(INTERRUPTED_AT))
    require(not wrong, f"{case}: the release does not restore its run: {wrong}")
