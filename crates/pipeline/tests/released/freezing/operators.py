"""Interrupts a topology halfway through its input, once with a stop and once with a kill.

state/, savepoint                 from the stopped run
killed/state/, killed/savepoint   from the killed run
killed/out/                       the output of the killed run, with its unfinished files
expected.txt                      the rows that a resumed run adds, each with the name of its subfolder of `out/`
STORED.txt                        replaces `expected.txt` for a state or savepoint whose rows differ

If the case has an `earlier.toml`, that version reads the first rows, and the interrupted run begins with a rebuild.
"""

import signal
import time
import tomllib
from pathlib import Path

from .rows import Row, differences, read_rows, subtract, write_rows
from .run import FOLLOW, INTERRUPTED_AT, KILL, RESUMED_AT, STOP, Run, copy, require, topology_of

# For each topology without an end: the shares of the input that it gets, and the seconds of silence after each.
PAUSES = {"clock": [(0.5, 3)], "idleness": [(0.25, 9), (0.5, 1)], "wall_clock": [(0.5, 13)]}


def run_earlier(run: Run, earlier: Path) -> None:
    topology = run.topology
    run.topology = earlier
    run.feed(0.125)

    with run.until(STOP, FOLLOW):
        run.wait_for_checkpoints(2)

    run.topology = topology


def interrupt(run: Run, ending: signal.Signals) -> None:
    params = tomllib.loads(run.topology.read_text())["params"] if run.topology.suffix == ".toml" else {}

    if "rate" in params:
        with run.until(ending, "--param", "rate=16"):
            run.wait_for_checkpoints(3)
        return

    run.feed(0)

    if pauses := PAUSES.get(run.topology.parent.name):
        with run.until(ending):
            run.wait_for_checkpoints(1)
            for share, seconds in pauses:
                run.feed(share)
                time.sleep(seconds)
        return

    # Only this run gets the small budget, because it would make the tests slow.
    args = ["--param", "memory=64KiB"] if "memory" in params else []

    if (earlier := run.topology.with_name("earlier.toml")).exists():
        run_earlier(run, earlier)
        args.append("--rebuild")

    # The second piece changes state that a checkpoint has already stored.
    with run.until(ending, FOLLOW, *args):
        for share in [0.25, 0.5]:
            run.feed(share)
            run.wait_for_checkpoints(2)

        run.wait_for_checkpoints(2)


def record(stored: Path, rows: list[Row], expected: list[Row]) -> None:
    stored.with_suffix(".txt").unlink(missing_ok=True)

    if differences(rows, expected):
        write_rows(stored.with_suffix(".txt"), rows)


def freeze(binary: Path, case: Path) -> None:
    topology = topology_of(case)
    is_endless = case.name in PAUSES
    limit = ["--for", "4s"] if is_endless else []

    stopped = Run(binary, topology)
    interrupt(stopped, STOP)
    stopped.save(case)

    killed = Run(binary, topology)
    interrupt(killed, KILL)
    killed.save(case / "killed")
    copy(killed.folder / "out", case / "killed/out")

    expected = Run(binary, topology).resume(case / "state", *limit)
    write_rows(case / "expected.txt", expected)

    recovered = Run(binary, topology).resume(case / "killed/state", *limit, output=case / "killed/out")
    record(case / "killed/state", subtract(recovered, read_rows(case / "killed/out", unfinished=True)), expected)
    record(case / "killed/savepoint", Run(binary, topology).resume(case / "killed/savepoint", *limit), expected)

    # An endless topology reacts to the pause, so only the release's own restore gives its result.
    if not is_endless:
        whole = Run(binary, topology).finish(INTERRUPTED_AT)

        for name, rows in [("stopped", stopped.rows() + expected), ("killed", recovered)]:
            wrong = differences(rows, whole)
            require(not wrong, f"{case}: the release does not restore its {name} run: {wrong}")

    stateless = Run(binary, topology)
    stateless.drop_first_half()
    changed = {sink for sink, _ in differences(stateless.finish(RESUMED_AT, *limit), expected)}

    outputs = {path.name for path in (stopped.folder / "out").iterdir()} | {sink for sink, _ in expected}
    require(outputs <= changed, f"{case}: these outputs do not depend on the state: {outputs - changed}")
