"""Kills runs whose last checkpoint has staged output for servers. The tests assert the expected rows themselves.

state/       from the killed run
marker.txt   the PostgreSQL sink's row in `squall_commits`
marker.sql   the MySQL sink's table `squall_commits`, with its row
bucket/      the S3 sink's objects before the commit of the last checkpoint
"""

import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from .run import KILL, Run, copy, wait_for
from .servers import download, kafka, mysql, psql, redis, s3, use_postgres

MARKER = "SELECT writer, checkpoint, rejected FROM squall_commits ORDER BY committed_at DESC LIMIT 1"

MYSQL_MARKER = """
SELECT CONCAT('INSERT INTO squall_commits VALUES (', QUOTE(writer), ', ', checkpoint, ', x', QUOTE(HEX(rejected)), ', ',
              QUOTE(committed_at), ');')
FROM squall_commits
"""

# The sink's commit does not end, so no further checkpoint begins.
STALLING_TABLE = """
CREATE TABLE parts (id bigint PRIMARY KEY, text text);
CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(600); RETURN NEW; END';
CREATE TRIGGER stall BEFORE INSERT ON parts FOR EACH ROW EXECUTE FUNCTION stall();
"""
STALLED = "FROM pg_stat_activity WHERE wait_event = 'PgSleep'"


@contextmanager
def until_killed(run: Run, s3_endpoint: str) -> Iterator[None]:
    with kafka() as brokers, redis() as address:
        params = {"follow": "true", "kafka": brokers, "redis": address, "s3": s3_endpoint}
        args = [f"--param={name}={value}" for name, value in params.items()]

        # The Kafka client's requests time out under faketime.
        with run.until(KILL, *args, real_clock=True):
            yield


def freeze_appends(binary: Path, case: Path) -> None:
    """Stages the first half of the input. The marker is from after its commit."""
    use_postgres()
    psql("CREATE TABLE events (id bigint, device text, temp float8, ok bool, raw bytea, doc jsonb, at timestamptz)")

    run = Run(binary, case / "topology.toml")
    run.feed(0.5)
    shutil.copyfile(run.folder / "input/events.jsonl", run.folder / "in.json")

    with run.until(KILL):
        wait_for("the commit", lambda: psql("SELECT id FROM events"))

    copy(run.folder / "state", case / "state")
    (case / "marker.txt").write_text(psql(MARKER))


def freeze_mysql(binary: Path, case: Path) -> None:
    """Stages the first half of the input. The marker is from after its commit."""
    run = Run(binary, case / "topology.toml")
    run.feed(0.5)
    shutil.copyfile(run.folder / "input/events.jsonl", run.folder / "in.json")

    with mysql() as sql:
        sql((case / "schema.sql").read_text())
        with run.until(KILL):
            wait_for("the commit", lambda: sql("SELECT id FROM events"))

        table = sql("SHOW CREATE TABLE squall_commits").split("\t")[1].strip()
        (case / "marker.sql").write_text(f"{table};\n{sql(MYSQL_MARKER)}")

    copy(run.folder / "state", case / "state")


def freeze_changes(binary: Path, case: Path) -> None:
    """Commits three of the eight changes, and stages the next three. The marker is from before their commit."""
    use_postgres()
    psql("CREATE TABLE prices (id bigint PRIMARY KEY, price numeric, day date)")

    run = Run(binary, case / "topology.toml")
    run.feed(3 / 8)

    with s3() as endpoint, until_killed(run, endpoint):
        wait_for("the first commit", lambda: psql("SELECT id FROM prices"))

        # A checkpoint begins only after all sinks have committed the one before.
        run.wait_for_checkpoints(1)
        download(endpoint, "prices", run.folder / "bucket")
        (case / "marker.txt").write_text(psql(MARKER))

        run.feed(6 / 8)
        wait_for("the second commit", lambda: psql("SELECT id FROM prices WHERE id = 4"))

    copy(run.folder / "state", case / "state")
    copy(run.folder / "bucket", case / "bucket")


def freeze_parts(binary: Path, case: Path) -> None:
    """Stages all output in one checkpoint."""
    use_postgres()
    psql(STALLING_TABLE)

    run = Run(binary, case / "topology.toml")
    run.feed(1 / 8)

    with s3() as endpoint, until_killed(run, endpoint):
        wait_for("the commit", lambda: psql(f"SELECT pid {STALLED}"))

    psql(f"SELECT pg_terminate_backend(pid) {STALLED}")
    copy(run.folder / "state", case / "state")
