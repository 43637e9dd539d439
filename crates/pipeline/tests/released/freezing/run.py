"""Runs the released binary."""

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import tarfile
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from .rows import Row, read_rows

# The wall clock of the interrupted run and of the resumed one. The tests use the second too.
INTERRUPTED_AT = "2024-04-01 00:00:00"
RESUMED_AT = "2024-04-02 00:00:00"

# Longer than the checkpoint interval of any case.
IDLE_SECONDS = 6

FOLLOW = "--param=follow=true"

STOP = signal.SIGINT
KILL = signal.SIGKILL


def require(condition: object, message: str) -> None:
    if not condition:
        sys.exit(f"error: {message}")


def wait_for(subject: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + 90

    while not condition():
        require(time.monotonic() < deadline, f"timed out waiting for {subject}")
        time.sleep(0.05)


def copy(source: Path, target: Path) -> None:
    """Replaces `target` with the files in `source`. Empty folders are left out, as they are in git."""
    shutil.rmtree(target, ignore_errors=True)

    for path in source.rglob("*"):
        if path.is_file() and path.name != "lock":
            copied = target / path.relative_to(source)
            copied.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copied)


def archive(target: Path, *paths: Path, is_kept: Callable[[tarfile.TarInfo], bool] = lambda _: True) -> None:
    """Writes a `.tar.gz` that has each path under its name, without owners and times."""

    def select(entry: tarfile.TarInfo) -> tarfile.TarInfo | None:
        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=0, deep=False) if is_kept(entry) else None

    with tarfile.open(target, "w:gz") as file:
        for path in paths:
            file.add(path, path.name, filter=select)


def topology_of(case: Path) -> Path:
    script = case / "topology.sql"

    return script if script.exists() else case / "topology.toml"


def read_manifest(savepoint: bytes) -> dict[str, Any]:
    """Returns the manifest of a savepoint, which follows a header of ten bytes."""
    length = int.from_bytes(savepoint[6:10], "little")
    manifest: dict[str, Any] = json.loads(savepoint[10 : 10 + length])

    return manifest


def environment(clock: str) -> dict[str, str]:
    """Sets the wall clock with faketime's library, because its command does not pass signals on."""
    library = subprocess.check_output(["faketime", "-m", "now", "printenv", "LD_PRELOAD"], text=True).strip()

    return {**os.environ, "LD_PRELOAD": library, "FAKETIME": f"@{clock}", "FAKETIME_DONT_FAKE_MONOTONIC": "1"}


class Run:
    """A temporary folder with the input files, in which the released binary runs one topology."""

    def __init__(self, binary: Path, topology: Path) -> None:
        self.binary = binary
        self.topology = topology
        self.temporary = tempfile.TemporaryDirectory()
        self.folder = Path(self.temporary.name)

        copy(topology.parent.parent / "input", self.folder / "input")
        for shipped in [*topology.parent.glob("*.py"), *topology.parent.glob("*.model")]:
            shutil.copy(shipped, self.folder)

        paths = [*self.folder.glob("input/*.jsonl"), *self.folder.glob("input/replies/*.csv")]
        self.streams = {path: path.read_bytes().splitlines(keepends=True) for path in paths}

    def command(self, *args: str) -> list[str]:
        topology = self.topology

        # A SQL file has no parameters, so a copy of it follows its input.
        if topology.suffix == ".sql" and FOLLOW in args:
            topology = self.folder / topology.name
            topology.write_text(self.topology.read_text().replace("follow' = 'false'", "follow' = 'true'"))
            args = tuple(arg for arg in args if arg != FOLLOW)

        return [str(self.binary), "run", str(topology), "--state", "state", "-o", "json", *args]

    def finish(self, clock: str, *args: str) -> list[Row]:
        """Runs the topology and its `convert.toml`, and returns the output."""
        done = subprocess.run(
            self.command(*args), cwd=self.folder, env=environment(clock), check=False, capture_output=True, text=True
        )
        require(done.returncode == 0, f"{self.topology} failed:\n{done.stderr}")

        counts = json.loads(done.stderr.splitlines()[-1])["summary"]["components"]
        dropping = [name for name, count in counts.items() if count["rejected"] or count["late"]]
        require(not dropping, f"{self.topology}: {dropping} dropped rows:\n{done.stderr}")

        if (convert := self.topology.with_name("convert.toml")).exists():
            subprocess.run([self.binary, "run", convert], cwd=self.folder, check=True, capture_output=True)

        return self.rows()

    @contextmanager
    def until(self, ending: signal.Signals, *args: str, real_clock: bool = False) -> Iterator[None]:
        """Runs the topology until the block ends, and then sends it a signal."""
        # A Python source cannot read parameters, so it looks for this file.
        (self.folder / "interrupted").touch()

        log = self.folder / "log"
        with log.open("w") as file, (self.folder / "stdout").open("w") as stdout:
            env = None if real_clock else environment(INTERRUPTED_AT)
            process = subprocess.Popen(self.command(*args), cwd=self.folder, env=env, stdout=stdout, stderr=file)

        try:
            yield
        except BaseException:
            process.kill()
            print(log.read_text(), file=sys.stderr)
            raise

        process.send_signal(ending)
        require(process.wait() in (0, -KILL), f"{self.topology} failed:\n{log.read_text()}")

    def checkpoint(self) -> int:
        """Returns the number of the newest checkpoint, or 0."""
        head = self.folder / "state/checkpoints+head.cell"
        numbers = re.findall(rb'"number":(\d+)', head.read_bytes()) if head.exists() else []

        return max(map(int, numbers), default=0)

    def wait_for_checkpoints(self, count: int) -> None:
        """Waits for `count` checkpoints, or until the topology is idle and takes no more."""
        last = self.checkpoint() + count
        head = self.folder / "state/checkpoints+head.cell"
        wait_for("the first checkpoint", self.checkpoint)

        deadline = time.monotonic() + IDLE_SECONDS
        written = head.read_bytes()
        while self.checkpoint() < last and time.monotonic() < deadline:
            time.sleep(0.05)

            if head.read_bytes() != written:
                deadline = time.monotonic() + IDLE_SECONDS
                written = head.read_bytes()

    def feed(self, share: float) -> None:
        """Shortens or extends each JSON and CSV stream to a share of its lines."""
        for path, lines in self.streams.items():
            content = b"".join(lines[: int(len(lines) * share)])

            with path.open("ab") as file:
                file.write(content[path.stat().st_size :])
                file.truncate(len(content))

    def drop_first_half(self) -> None:
        for path, lines in self.streams.items():
            header = lines[:1] if path.suffix == ".csv" else []
            path.write_bytes(b"".join(header + lines[len(lines) // 2 :]))

    def rows(self) -> list[Row]:
        return read_rows(self.folder / "out")

    def savepoint(self) -> bytes:
        (self.folder / "savepoint").unlink(missing_ok=True)

        command = [str(self.binary), "savepoint", "--state", "state", "--to", "savepoint"]
        done = subprocess.run(command, cwd=self.folder, check=False, capture_output=True, text=True)
        require(done.returncode == 0, f"{self.topology} has no savepoint:\n{done.stderr}")

        return (self.folder / "savepoint").read_bytes()

    def save(self, target: Path) -> None:
        """Writes `state/` and `savepoint` in `target`."""
        copy(self.folder / "state", target / "state")
        (target / "savepoint").write_bytes(self.savepoint())

    def resume(self, stored: Path, *args: str, output: Path | None = None) -> list[Row]:
        """Runs the topology from a state directory or a savepoint, with its earlier `output`."""
        if output:
            copy(output, self.folder / "out")

        if stored.is_file():
            return self.finish(RESUMED_AT, "--from", str(stored), *args)

        copy(stored, self.folder / "state")

        return self.finish(RESUMED_AT, *args)
