"""Defines the command-line options that the benchmarks share."""

import argparse
import os
import shutil
import signal
from collections.abc import Sequence
from pathlib import Path

from harness.cache import Cache

SQUALL = "squall"
# Another Squall binary, run with the same arguments.
BASELINE = "baseline"
# The binary under test, run without `--state`.
NO_STATE = "squall-no-state"

# The size of the input that measures start-up.
STARTUP_EVENTS = 1_000
BASELINE_ROUNDS = 5


class Options(argparse.Namespace):
    """Parsed options. Only `squall`, `cache` and `cores` are set for every benchmark."""

    squall: Path
    cache: Cache
    events: int
    seed: int
    cores: int
    timeout: float
    rounds: int
    jobs: list[str]
    peers: list[str]
    baseline: Path | None
    state: bool
    topologies: Path | None
    heap: str
    json: Path | None
    resume: bool
    spread: bool
    bucket: str | None
    master_writes: str | None

    def engines(self) -> list[str]:
        """Returns the engines to run. The two Squall binaries are adjacent, so that their runs form a pair."""
        return [*dict.fromkeys(self.peers), *([BASELINE] if self.baseline else []), SQUALL]

    def binary(self, engine: str) -> Path:
        """Returns the Squall binary of an engine."""
        return self.baseline if engine == BASELINE and self.baseline else self.squall


def executable(text: str) -> Path:
    if path := shutil.which(text):
        return Path(path).absolute()
    raise argparse.ArgumentTypeError(f"{text} is not an executable file")


def existing_folder(text: str) -> Path:
    if Path(text).is_dir():
        return Path(text).resolve()
    raise argparse.ArgumentTypeError(f"{text} is not a folder")


def positive_int(text: str) -> int:
    if text.isdecimal() and int(text) > 0:
        return int(text)
    raise argparse.ArgumentTypeError(f"{text} is not a positive integer")


def base_parser(name: str, description: str | None) -> argparse.ArgumentParser:
    """Returns a parser with the options of every benchmark."""
    # xtask looks for `--squall` in the arguments, and would miss an abbreviation.
    parser = argparse.ArgumentParser(prog=f"cargo xtask bench {name}", description=description, allow_abbrev=False)
    cores = len(os.sched_getaffinity(0))
    add = parser.add_argument
    add("--squall", metavar="BIN", type=executable, help="measure this binary instead of building one")
    add("--cores", metavar="N", type=int, choices=range(1, cores + 1), default=cores, help="use only N cores")
    add("--cache", metavar="DIR", type=lambda text: Cache(Path(text).resolve()), help="keep packages and data here")
    return parser


def new_parser(name: str, description: str | None, events: int) -> argparse.ArgumentParser:
    """Returns a parser for a benchmark that reads generated events. `events` is their default number."""
    parser = base_parser(name, description)
    add = parser.add_argument
    add("--events", metavar="N", type=positive_int, default=events, help="input events (default: %(default)s)")
    add("--seed", metavar="N", type=positive_int, default=1, help="seed of the input (default: %(default)s)")
    add("--timeout", metavar="S", type=positive_int, default=600, help="limit for one run (default: %(default)s)")
    return parser


def add_pairing(parser: argparse.ArgumentParser) -> None:
    """Adds the options for comparing the clusters of two Squall binaries."""
    add = parser.add_argument
    add("--baseline", metavar="BIN", type=executable, help="compare with a cluster of this binary, in paired rounds")
    add("--rounds", metavar="N", type=positive_int, default=3, help="timed rounds (default: %(default)s)")


def add_saving(parser: argparse.ArgumentParser) -> None:
    """Adds the options of `harness.saved`."""
    add = parser.add_argument
    add("--json", metavar="FILE", type=Path, help="append a line to this file for each timed run")
    add("--resume", action="store_true", help="reuse the runs in the --json file instead of repeating them")


def parse(parser: argparse.ArgumentParser) -> Options:
    """Parses the command line, and pins this process and its children to the chosen cores."""
    options = parser.parse_args(namespace=Options())
    if not options.squall or not options.cache:
        parser.error("--squall and --cache are required when this is not run through cargo xtask")
    if getattr(options, "resume", False) and not options.json:
        parser.error("--resume requires --json")
    os.sched_setaffinity(0, sorted(os.sched_getaffinity(0))[: options.cores])
    # Handle SIGTERM like Ctrl-C, so that the running engine is killed too.
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    return options


def parse_comparison(
    parser: argparse.ArgumentParser, *, peers: Sequence[str], default_peers: Sequence[str], rounds: int, heap: str
) -> Options:
    """Adds the options for comparing engines, with these defaults, and calls `parse`."""
    add = parser.add_argument
    add("--baseline", metavar="BIN", type=executable, help="compare with this Squall binary, in paired rounds")
    add("--state", action="store_true", help="run Squall and the baseline with --state, so that they take checkpoints")
    add(
        "--peers",
        nargs="*",
        choices=[*peers, NO_STATE],
        help=f"engines to compare with (default: {' '.join(default_peers) or 'none'}; with --baseline, none)",
    )
    add(
        "--rounds",
        metavar="N",
        type=int,
        help=f"timed rounds; 0 only checks the outputs (default: {rounds}; with --baseline, {BASELINE_ROUNDS})",
    )
    add("--topologies", metavar="DIR", type=existing_folder, help="files here replace topologies with the same name")
    add("--heap", metavar="SIZE", default=heap, help="Flink's heap, which holds its state (default: %(default)s)")
    add_saving(parser)
    options = parse(parser)
    if options.peers is None:
        options.peers = [] if options.baseline else list(default_peers)
    if options.rounds is None:
        options.rounds = BASELINE_ROUNDS if options.baseline else rounds
    if options.rounds < 0:
        parser.error("--rounds must not be negative")
    if options.events <= STARTUP_EVENTS:
        parser.error(f"--events must be more than {STARTUP_EVENTS}, the size of the start-up run")
    if NO_STATE in options.peers and not options.state:
        parser.error(f"--peers {NO_STATE} requires --state")
    return options
