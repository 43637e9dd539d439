"""Runs programs and measures their cost."""

import os
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO

Command = Sequence[str | Path]


class RunError(Exception):
    """A program failed or timed out."""

    def __init__(self, message: str, exit_code: int | None = None) -> None:
        super().__init__(message)
        self.exit_code = exit_code


@dataclass(frozen=True)
class Cost:
    """The resources that one process used."""

    wall_seconds: float
    cpu_seconds: float
    peak_mib: float


def prepare(command: Command, folder: Path, stdout: IO[bytes] | None = None) -> None:
    """Runs a setup command in `folder`, and exits if it fails. By default, its output goes to stderr."""
    try:
        subprocess.run(command, cwd=folder, stdout=stdout or sys.stderr, check=True)
    except FileNotFoundError:
        sys.exit(f"error: `{command[0]}` is not installed")
    except subprocess.CalledProcessError as error:
        sys.exit(f"error: `{' '.join(map(str, command))}` failed with exit code {error.returncode}")


def free_port() -> int:
    """Returns a loopback port that is not in use."""
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def is_listening(port: int) -> bool:
    """Returns whether a loopback port accepts connections."""
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) == 0


def wait_for(condition: Callable[[], bool], timeout: float = 300) -> float:
    """Returns the seconds until the condition holds."""
    start = time.monotonic()
    while not condition():
        if time.monotonic() - start > timeout:
            raise TimeoutError(f"the expected state was not reached in {timeout:.0f} s")
        time.sleep(0.02)
    return time.monotonic() - start


class TimedProcess:
    """A child in its own process group, whose cost is measured. Use `start` to create one."""

    def __init__(self, command: Command, folder: Path, piped: bool) -> None:
        # GNU time measures the peak, because that of a direct child starts at the size of this interpreter.
        if not shutil.which("time"):
            sys.exit("error: GNU time is not installed; Debian's package is `time`")
        self._peak_file = folder / "peak"
        with open(folder / "log", "wb") as log:
            self.started = time.perf_counter()
            self.child = subprocess.Popen(
                ["time", "-f", "%M", "-o", self._peak_file, *command],
                cwd=folder,
                stdin=subprocess.PIPE if piped else subprocess.DEVNULL,
                stdout=subprocess.PIPE if piped else log,
                stderr=log,
                process_group=0,
            )
        self._killed = False

    def kill(self) -> None:
        """Kills the child and its descendants, unless it has already been waited for."""
        if self.child.returncode is None:
            self._killed = True
            with suppress(ProcessLookupError):
                os.killpg(self.child.pid, signal.SIGKILL)

    def wait(self) -> Cost:
        """Waits for the child to exit. Raises `RunError` unless it succeeded."""
        _, status, usage = os.wait4(self.child.pid, 0)
        wall_seconds = time.perf_counter() - self.started
        code = self.child.returncode = os.waitstatus_to_exitcode(status)
        if code:
            raise RunError("timed out") if self._killed else RunError(f"exit code {code}", code)
        return Cost(wall_seconds, usage.ru_utime + usage.ru_stime, int(self._peak_file.read_text()) / 1024)


@contextmanager
def start(command: Command, folder: Path, timeout: float, piped: bool = False) -> Iterator[TimedProcess]:
    """Starts `command` in `folder`, and kills it after `timeout` seconds or when the block ends.

    Its output goes to the file `log` in that folder. If `piped` is set, stdin and stdout are pipes instead.
    """
    process = TimedProcess(command, folder, piped)
    watchdog = threading.Timer(timeout, process.kill)
    watchdog.start()
    try:
        yield process
    finally:
        watchdog.cancel()
        process.kill()
        process.child.wait()


def run(command: Command, folder: Path, timeout: float) -> Cost:
    """Runs `command` to its end, as `start` does."""
    with start(command, folder, timeout) as running:
        return running.wait()


@dataclass(frozen=True)
class Server:
    """A child that runs until it is stopped. Use `serve` to create one."""

    child: subprocess.Popen[bytes]
    log: Path

    def wait_until(self, condition: Callable[[], bool]) -> None:
        """Waits for a condition. Raises `RunError` if the server exits first."""
        wait_for(lambda: self.child.poll() is not None or condition())
        if self.child.returncode is not None:
            raise RunError(f"a server exited; its log is {self.log}", self.child.returncode)


@contextmanager
def serve(command: Command, log: Path) -> Iterator[Server]:
    """Runs a server in the folder of `log`, which receives its output, until the block ends."""
    with log.open("wb") as file:
        child = subprocess.Popen(
            command, cwd=log.parent, stdin=subprocess.DEVNULL, stdout=file, stderr=file, process_group=0
        )
    try:
        yield Server(child, log)
    finally:
        child.terminate()
        with suppress(subprocess.TimeoutExpired):
            child.wait(timeout=30)
        child.kill()
        child.wait()
