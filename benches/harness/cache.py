"""Keeps installed packages and generated data between runs."""

import hashlib
import os
import shutil
import sys
import tempfile
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from pathlib import Path

from harness.process import prepare

BYTEWAX = ["bytewax==0.21.1", "orjson==3.13.0"]
DUCKDB = "duckdb==2.0.1"
COPY_DEPENDENCIES = "org.apache.maven.plugins:maven-dependency-plugin:3.6.1:copy-dependencies"


def preload(path: Path) -> None:
    """Reads a file, or the files of a folder, into the page cache. An earlier run may have evicted them."""
    buffer = bytearray(1 << 20)
    for part in path.iterdir() if path.is_dir() else [path]:
        with part.open("rb", buffering=0) as file:
            while file.readinto(buffer):
                pass


@dataclass(frozen=True)
class Cache:
    """A folder of entries that are each built once. It is safe to delete between runs."""

    root: Path

    def entry(self, name: str, inputs: Sequence[Path | str], build: Callable[[Path], None]) -> Path:
        """Returns a folder that `build` fills once for each version of `inputs`, which are files or strings."""
        contents = (item.read_bytes() if isinstance(item, Path) else item.encode() for item in inputs)
        folder = self.root / f"{name}-{hashlib.sha256(b''.join(contents)).hexdigest()[:8]}"
        if not (folder / ".done").exists():
            print(f"preparing {folder}", file=sys.stderr)
            shutil.rmtree(folder, ignore_errors=True)
            folder.mkdir(parents=True)
            build(folder)
            # Otherwise the kernel would write these files back during a timed run.
            os.sync()
            (folder / ".done").touch()
        return folder

    def python(self, *packages: str) -> Path:
        """Returns a Python interpreter that has these packages."""

        def build(folder: Path) -> None:
            prepare([sys.executable, "-m", "venv", folder], folder)
            options = ["--quiet", "--disable-pip-version-check", "--only-binary=:all:"]
            prepare([folder / "bin/python", "-m", "pip", "install", *options, *packages], folder)

        return self.entry("python", [sys.version, *packages], build) / "bin/python"

    def fetch_jars(self, pom: Path, folder: Path, *arguments: str) -> None:
        """Downloads the dependencies of `pom` into `lib` in `folder`. The arguments are passed to Maven."""
        shutil.copy(pom, folder / "pom.xml")
        maven = ["mvn", "--batch-mode", "--quiet", f"-Dmaven.repo.local={self.root / 'maven'}", *arguments]
        prepare([*maven, COPY_DEPENDENCIES, "-DoutputDirectory=lib"], folder)

    def partitioned(self, data: Path, names: Sequence[str], parts: int) -> Path:
        """Returns a copy of the named files of `data`, in which each is a folder of `parts` files.

        Lines are distributed round-robin, as in the partitions of a topic.
        """

        def build(folder: Path) -> None:
            for name in names:
                (folder / name).mkdir()
                prepare(["split", "-n", f"r/{parts}", data / name], folder / name)

        return self.entry(f"{data.name}-in-{parts}", names, build)

    def run_folder(self, label: str) -> Path:
        """Creates an empty folder for one run. The caller deletes it."""
        return Path(tempfile.mkdtemp(prefix=f"run-{label}-", dir=self.root))
