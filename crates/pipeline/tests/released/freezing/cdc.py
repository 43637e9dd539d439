"""Interrupts a `postgres-cdc` source between `before.sql` and `after.sql`.

state/, savepoint                 from the stopped run
killed/state/, killed/savepoint   from the killed run
killed/out/                       the output of the killed run
server.txt                        the server's system identifier, and a log position that all four have passed
expected.txt                      the changes that a resumed run adds
"""

from pathlib import Path

from .rows import differences, write_rows
from .run import KILL, STOP, Run, copy, require, wait_for
from .servers import psql, use_postgres


def freeze(binary: Path, case: Path) -> None:
    topology = case / "topology.toml"
    use_postgres()
    psql((case / "schema.sql").read_text())

    # The server of a test must be able to create its slot before the position.
    psql("SELECT pg_logical_emit_message(false, '', ''); SELECT pg_switch_wal();" * 2)

    run = Run(binary, topology)
    with run.until(KILL):
        wait_for("the snapshot", run.rows)
        psql((case / "before.sql").read_text())

        server = psql("SELECT system_identifier, pg_current_wal_flush_lsn() FROM pg_control_system()")
        lsn = server.strip().split("|")[1]
        wait_for("the slot", lambda: psql(f"SELECT 1 FROM pg_replication_slots WHERE confirmed_flush_lsn >= '{lsn}'"))
        run.wait_for_checkpoints(2)

    run.save(case / "killed")
    copy(run.folder / "out", case / "killed/out")
    (case / "server.txt").write_text(server)

    with run.until(STOP):
        run.wait_for_checkpoints(2)

    run.save(case)

    psql((case / "after.sql").read_text())
    expected = Run(binary, topology).resume(case / "state", "--for", "4s")
    write_rows(case / "expected.txt", expected)

    snapshot = Run(binary, topology)
    with snapshot.until(STOP):
        wait_for("the snapshot", snapshot.rows)

    wrong = differences(run.rows() + expected, snapshot.rows())
    require(not wrong, f"{case}: the resumed result differs from a new snapshot: {wrong}")
