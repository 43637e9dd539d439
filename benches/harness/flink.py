"""Installs Flink and runs SQL scripts on it."""

from collections.abc import Mapping
from pathlib import Path

from harness.cache import Cache
from harness.options import Options
from harness.process import Command, prepare

POM = Path(__file__).with_name("pom.xml")
RUNNER = Path(__file__).with_name("RunScript.java")

# `flink` has one reader. `flink-split` has one for each core, and its input is partitioned beforehand.
SPLIT = "flink-split"
ENGINES = ["flink", SPLIT]

SETTINGS = {
    "execution.runtime-mode": "streaming",
    "pipeline.object-reuse": "true",
    "table.optimizer.agg-phase-strategy": "TWO_PHASE",
    "table.local-time-zone": "UTC",
    "rest.address": "127.0.0.1",
    "rest.bind-address": "127.0.0.1",
    "rest.bind-port": "20100-20199",
    "blob.server.port": "20200-20299",
    "jobmanager.rpc.address": "127.0.0.1",
    "jobmanager.bind-host": "127.0.0.1",
    "taskmanager.host": "127.0.0.1",
    "taskmanager.bind-host": "127.0.0.1",
}


def install(cache: Cache) -> Path:
    """Returns a folder with the compiled runner, and with Flink's jars in `lib`."""

    def build(folder: Path) -> None:
        cache.fetch_jars(POM, folder)
        prepare(["javac", "-Xlint:all", "-Werror", "-proc:none", "-cp", "lib/*", "-d", ".", RUNNER], folder)

    return cache.entry("flink", [POM, RUNNER], build)


def with_clause(connector: Mapping[str, str], encoding: str) -> str:
    """Returns the `WITH` clause of a table with these connector options and this format."""
    options = {**connector, "format": encoding, f"{encoding}.timestamp-format.standard": "ISO-8601"}
    pairs = ("'{}' = '{}'".format(key, value.replace("'", "''")) for key, value in options.items())
    return f"WITH ({', '.join(pairs)})"


def file_table(path: Path, encoding: str = "json") -> str:
    """Returns the `WITH` clause of a table that is stored at `path`."""
    return with_clause({"connector": "filesystem", "path": f"file://{path}"}, encoding)


def java(options: Options) -> Command:
    """Returns the command of a JVM with Flink on its class path, up to the main class."""
    classes = install(options.cache)
    jvm = [f"-Xms{options.heap}", f"-Xmx{options.heap}", "-XX:+UseParallelGC", "-Djava.io.tmpdir=."]
    return ["java", *jvm, "-cp", f"{classes}:{classes}/lib/*"]


def command(options: Options, engine: str, folder: Path, script: str, settings: Mapping[str, str]) -> Command:
    """Writes `script` to `folder`, and returns the command that runs it there with these additional settings."""
    (folder / "job.sql").write_text(script.strip() + "\n")
    merged = {**SETTINGS, "parallelism.default": str(options.cores if engine == SPLIT else 1), **settings}
    return [*java(options), "RunScript", "job.sql", *(f"{key}={value}" for key, value in merged.items())]
