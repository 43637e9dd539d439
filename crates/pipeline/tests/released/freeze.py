"""Records the stored state of a release, for the tests that restore it.

Usage: pg_virtualenv -t python3 freeze.py BINARY FOLDER

FOLDER has the input files and the topologies. The script needs Python 3.11, faketime and PostgreSQL, and writes:

  CASE/state/         the state directory of a run that was interrupted halfway through its input
  CASE/savepoint      a savepoint of that run, unless it crashed
  CASE/uncommitted/   after a crash: the output before the commit of the last checkpoint
  CASE/committed/     after a crash: the output after that commit
  CASE/expected.txt   the rows in `out/` after the run has resumed, each with the name of its subfolder
  postgres/marker.txt the sink's row in `squall_commits` after the commit
  queries/NAME.txt    the components of NAME.toml, with their state versions
"""

import json
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
import tomllib
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

# The wall clock of the interrupted run and of the resumed one. The tests use the second too.
INTERRUPTED_AT = "2024-04-01 00:00:00"
RESUMED_AT = "2024-04-02 00:00:00"

# The name of a subfolder of `out/`, and a line of JSON.
Row = tuple[str, str]


def require(condition: object, message: str) -> None:
    if not condition:
        sys.exit(f"error: {message}")


def copy(source: Path, target: Path) -> None:
    """Replaces `target` with the files in `source`. Empty folders are left out, as they are in git."""
    shutil.rmtree(target, ignore_errors=True)
    for path in source.rglob("*"):
        if path.is_file() and path.name != "lock":
            (target / path.relative_to(source)).parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, target / path.relative_to(source))


def canonical(row: Row) -> Row:
    """Rounds floats, whose last digits depend on the order of the rows."""
    return row[0], json.dumps(json.loads(row[1], parse_float=lambda text: float(f"{float(text):.9g}") + 0.0))


def subtract(rows: list[Row], others: list[Row]) -> list[Row]:
    """Returns `rows` without one occurrence of each row in `others`."""
    counts = Counter(map(canonical, others))
    rest = []
    for row in rows:
        counts[canonical(row)] -= 1
        if counts[canonical(row)] < 0:
            rest.append(row)
    return rest


def differences(rows: list[Row], others: list[Row]) -> list[Row]:
    return subtract(rows, others) + subtract(others, rows)


class Run:
    """A temporary folder with the input files, in which the released binary runs one topology."""

    def __init__(self, binary: Path, topology: Path) -> None:
        self.binary = binary
        self.topology = topology
        self.temporary = tempfile.TemporaryDirectory()
        self.folder = Path(self.temporary.name)
        copy(topology.parent.parent / "input", self.folder / "input")

    def command(self, clock: str, *args: str) -> list[str]:
        run = [str(self.binary), "run", str(self.topology), "--state", "state", "-o", "json", *args]
        return ["faketime", "--exclude-monotonic", "-f", f"@{clock}", *run]

    def run(self, clock: str, *args: str) -> dict[str, Any]:
        """Runs the topology, and returns the counts of each component."""
        done = subprocess.run(self.command(clock, *args), cwd=self.folder, check=False, capture_output=True, text=True)
        require(done.returncode == 0, f"{self.topology} failed:\n{done.stderr}")
        counts: dict[str, Any] = json.loads(done.stderr.splitlines()[-1])["summary"]["components"]
        require(not any(it["rejected"] or it["late"] for it in counts.values()), f"rows were dropped:\n{done.stderr}")
        return counts

    def finish(self, clock: str, *args: str) -> list[Row]:
        """Runs the topology and its `convert.toml`, and returns the output."""
        self.run(clock, *args)
        if (convert := self.topology.with_name("convert.toml")).exists():
            subprocess.run([self.binary, "run", convert], cwd=self.folder, check=True, capture_output=True)
        return self.rows()

    @contextmanager
    def until_killed(self, *args: str) -> Iterator[None]:
        process = subprocess.Popen(self.command(INTERRUPTED_AT, *args), cwd=self.folder, start_new_session=True)
        try:
            yield
        finally:
            os.killpg(process.pid, signal.SIGKILL)
            process.wait()

    def keep_half(self, first: bool) -> None:
        """Removes one half of the records from the JSON and CSV streams."""
        for path in [self.folder / "input/events.jsonl", *self.folder.glob("input/replies/*.csv")]:
            lines = path.read_bytes().splitlines(keepends=True)
            header, middle = int(path.suffix == ".csv"), (len(lines) + 1) // 2
            path.write_bytes(b"".join(lines[:middle] if first else lines[:header] + lines[middle:]))

    def rows(self) -> list[Row]:
        out = self.folder / "out"
        files = [path for path in out.rglob("*.jsonl") if not path.name.startswith(".")]
        return sorted((path.relative_to(out).parts[0], row) for path in files for row in path.read_text().splitlines())

    def savepoint(self) -> bytes:
        command = [str(self.binary), "savepoint", "--state", "state", "--to", "savepoint"]
        subprocess.run(command, cwd=self.folder, check=True, capture_output=True)
        return (self.folder / "savepoint").read_bytes()


def resume(binary: Path, case: Path, *args: str, output: str | None = None) -> list[Row]:
    run = Run(binary, case / "topology.toml")
    copy(case / "state", run.folder / "state")
    if output:
        copy(case / output, run.folder / "out")
    return run.finish(RESUMED_AT, *args)


def write_expected(case: Path, rows: list[Row]) -> None:
    (case / "expected.txt").write_text("".join(f"{name} {row}\n" for name, row in rows))


def freeze_stop(binary: Path, case: Path) -> None:
    """Stops a run halfway. The expected rows are those that an uninterrupted run has in addition."""
    topology = case / "topology.toml"
    params = tomllib.loads(topology.read_text())["params"]
    is_throttled = "rate" in params
    is_endless = not is_throttled and "follow" not in params
    limit = ["--for", "5s"] if is_endless else []

    run = Run(binary, topology)
    if is_throttled:
        counts = run.run(INTERRUPTED_AT, "--param", "rate=16", "--for", "3s")
        require(all(it["read"] < 72 for it in counts.values()), f"{case}: a source has read too much: {counts}")
    else:
        run.keep_half(first=True)
        run.run(INTERRUPTED_AT, *(["--for", "14s"] if is_endless else ["--for", "3s", "--param", "follow=true"]))
    copy(run.folder / "state", case / "state")
    (case / "savepoint").write_bytes(run.savepoint())

    expected = resumed = resume(binary, case, *limit)
    # An endless topology reacts to the pause, so only the release's own restore gives its result.
    if not is_endless:
        whole = Run(binary, topology).finish(INTERRUPTED_AT)
        wrong = differences(run.rows() + resumed, whole)
        require(not wrong, f"{case}: the release does not restore its own state: {wrong}")
        expected = subtract(whole, run.rows())
    write_expected(case, expected)

    empty = Run(binary, topology)
    empty.keep_half(first=False)
    changed = {name for name, _ in differences(empty.finish(RESUMED_AT, *limit), expected)}
    outputs = {path.name for path in (run.folder / "out").iterdir()} | {name for name, _ in expected}
    require(outputs <= changed, f"{case}: these outputs do not depend on the state: {outputs - changed}")


def commit(path: Path, lines: list[bytes], written: Callable[[], int]) -> None:
    """Extends the input to `lines`, and returns between their commit and the next checkpoint."""
    with path.open("ab") as file:
        file.write(b"".join(lines)[path.stat().st_size :])
    deadline = time.monotonic() + 60
    while written() < len(lines):
        require(time.monotonic() < deadline, "the sink has not committed its rows")
        time.sleep(0.05)
    # Sinks commit separately.
    time.sleep(1)


def freeze_file_sinks(binary: Path, case: Path) -> None:
    """Kills a run after a commit. Restoring the output from before the commit gives a crash just before it."""
    run = Run(binary, case / "topology.toml")
    events = run.folder / "input/events.jsonl"
    lines = events.read_bytes().splitlines(keepends=True)
    events.write_bytes(b"")
    with run.until_killed("--param", "follow=true"):
        for output, count in [("uncommitted", len(lines) // 4), ("committed", len(lines) // 2)]:
            commit(events, lines[:count], lambda: sum(name == "single" for name, _ in run.rows()))
            copy(run.folder / "out", case / output)
    copy(run.folder / "state", case / "state")

    (case / "committed/rolled/taken").mkdir()
    for path in list(case.glob("committed/rolled/part-*")):
        # A sink creates an empty hidden file when it stages the file's first rows.
        if not (case / "uncommitted/rolled" / path.name).exists():
            (case / "uncommitted/rolled" / f".{path.name}").touch()
        # Once a reader has taken a file, only the marker shows that it was committed.
        path.rename(path.parent / "taken" / path.name)

    expected = Run(binary, case / "topology.toml").finish(INTERRUPTED_AT)
    for output in ["uncommitted", "committed"]:
        wrong = differences(resume(binary, case, output=output), expected)
        require(not wrong, f"{case}: the release does not restore its {output} output: {wrong}")
    write_expected(case, expected)


def psql(sql: str) -> str:
    return subprocess.run(["psql", "-qAtXc", sql], check=True, capture_output=True, text=True).stdout


def freeze_postgres(binary: Path, case: Path) -> None:
    """Kills a run whose last checkpoint has staged the first half of the input."""
    url = "postgres://{PGUSER}:{PGPASSWORD}@{PGHOST}:{PGPORT}/{PGDATABASE}?sslmode=disable"
    os.environ["SQUALL_SECRET_DB"] = url.format_map(os.environ)
    psql("CREATE TABLE events (id bigint, device text, temp float8, ok bool, raw bytea, doc jsonb, at timestamptz)")
    run = Run(binary, case / "topology.toml")
    lines = (run.folder / "input/events.jsonl").read_bytes().splitlines(keepends=True)
    with run.until_killed():
        commit(run.folder / "in.json", lines[: len(lines) // 2], lambda: int(psql("SELECT count(*) FROM events")))
    copy(run.folder / "state", case / "state")
    (case / "marker.txt").write_text(psql("SELECT writer, checkpoint, rejected FROM squall_commits"))


def freeze_versions(binary: Path, topology: Path) -> None:
    """Lists the components in the manifest of a savepoint, which follows a header of ten bytes."""
    run = Run(binary, topology)
    run.run(INTERRUPTED_AT, "--for", "2s")
    savepoint = run.savepoint()
    manifest = json.loads(savepoint[10 : 10 + int.from_bytes(savepoint[6:10], "little")])
    lines = [f"{it['name']} {it['format']['version']}\n" for it in manifest["components"]]
    topology.with_suffix(".txt").write_text("".join(sorted(lines)))


def main() -> None:
    require(len(sys.argv) == 3 and "PGPORT" in os.environ, f"wrong usage\n\n{__doc__}")
    binary, release = (Path(argument).resolve() for argument in sys.argv[1:])
    tracked = subprocess.run(["git", "ls-files"], cwd=release, check=True, capture_output=True).stdout
    require(not tracked, f"{release} is committed, and must not change")
    crashes = {"sinks": freeze_file_sinks, "postgres": freeze_postgres}
    for topology in sorted(release.glob("*/topology.toml")):
        print(topology.parent.name, flush=True)
        crashes.get(topology.parent.name, freeze_stop)(binary, topology.parent)
    for topology in sorted(release.glob("queries/*.toml")):
        print(topology.name, flush=True)
        freeze_versions(binary, topology)


if __name__ == "__main__":
    main()
