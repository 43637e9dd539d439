"""Measures Python bolts against the same functions without Squall, on synthetic data.

Everything runs on one core, which must be idle. A rate is rows per second of elapsed time, because CPU time would miss a
child process that its parent does not wait for. Each round times Squall and then its baseline, and the report gives the
medians and the range of the rounds' ratios. The times of Squall and Bytewax are those of whole runs, less that of a run over
1,000 rows. They read and write JSON files. The bare loop only reads and parses one, and the model gets its rows in memory.
"""

import json
import os
import pickle
import random
import shutil
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
from sklearn.ensemble import RandomForestClassifier

from harness.options import base_parser, parse, positive_int
from harness.report import Comparison, print_comparisons

KEYS = 10_000
BATCH_SIZE = 1_000
FEW_ROWS = 1_000
FIELDS = '{ user = "text", page = "text", amount = "float", hour = "int" }'

FUNCTIONS = """
def convert(row):
    return {"user": row["user"].upper(), "section": row["page"].split("/")[1], "cents": round(row["amount"] * 100)}

def count(row, state):
    state["n"] = state.get("n", 0) + 1
    return {"user": row["user"], "n": state["n"]}
"""

MODEL = """
import pickle, numpy
model = pickle.load(open("model.pickle", "rb"))

def score(columns):
    return {"risk": model.predict_proba(numpy.column_stack([columns["amount"], columns["hour"]]))[:, 1]}
"""

BYTEWAX = """
import os, orjson, bytewax.operators as op
from bytewax.connectors.files import FileSink, FileSource
from bytewax.dataflow import Dataflow

def count(n, row):
    n = (n or 0) + 1
    return n, orjson.dumps({"user": row["user"], "n": n}).decode()

flow = Dataflow("count")
rows = op.map("parse", op.input("rows", flow, FileSource(os.environ["INPUT"])), orjson.loads)
counts = op.stateful_map("count", op.key_on("key", rows, lambda row: row["user"]), count)
op.output("out", counts, FileSink("work/out.jsonl"))
"""


def elapsed(work: Callable[[], object]) -> float:
    """Returns the seconds that `work` takes."""
    start = time.perf_counter()
    work()
    return time.perf_counter() - start


@dataclass
class Bench:
    """The settings of all measurements."""

    squall: Path
    rows: int
    rounds: int

    def compare(self, name: str, ours: Callable[[], float], baseline: str, theirs: Callable[[], float]) -> Comparison:
        """Measures two rates in alternation."""
        comparison = Comparison(name, [], baseline, [])
        for _ in range(self.rounds):
            comparison.rates.append(ours())
            comparison.baseline_rates.append(theirs())
        return comparison

    def rate(self, work: Callable[[], object]) -> float:
        return self.rows / elapsed(work)

    def net_rate(self, command: Callable[[str], list[str]], set_up: list[str] | None = None) -> float:
        """Returns the rate of a command that takes the path of its input, and writes a row for each to work/out.jsonl."""

        def seconds(name: str, rows: int) -> float:
            shutil.rmtree("work", ignore_errors=True)
            Path("work/state").mkdir(parents=True)
            if set_up:
                run(set_up, name)
                Path("work/out.jsonl").touch()
            cost = elapsed(lambda: run(command(name), name))
            if Path("work/out.jsonl").read_bytes().count(b"\n") != rows:
                sys.exit(f"{command(name)} did not write {rows} rows")
            return cost

        return (self.rows - FEW_ROWS) / (seconds("rows.jsonl", self.rows) - seconds("few.jsonl", FEW_ROWS))

    def pipeline(self, bolt: str, *flags: str) -> float:
        def command(name: str) -> list[str]:
            text = f'name = "bench"\n[spout.rows]\ntype = "file"\npath = "{name}"\nfields = {FIELDS}\n'
            text += f'[bolt.work]\ntype = "python"\ninput = "rows"\n{bolt}\n'
            text += '[sink.out]\ntype = "file"\ninput = "work"\npath = "work/out.jsonl"\n'
            Path("bench.toml").write_text(text + '[checkpoints]\ninterval = "1s"\n')
            return [str(self.squall), "run", "bench.toml", *flags]

        return self.net_rate(command)


def run(command: list[str], name: str) -> None:
    environment = os.environ | {"INPUT": name, "SQUALL_PYTHON": sys.executable}
    done = subprocess.run(command, env=environment, capture_output=True, check=False)
    if done.returncode != 0:
        sys.exit(done.stderr.decode())


def write_rows(count: int) -> list[dict[str, Any]]:
    draw = random.Random(1)
    rows = [
        {
            "user": f"user-{draw.randrange(KEYS)}",
            "page": f"/section-{draw.randrange(20)}/page-{draw.randrange(1_000)}",
            "amount": round(draw.uniform(1, 500), 2),
            "hour": draw.randrange(24),
        }
        for _ in range(count)
    ]
    for name, part in [("rows.jsonl", rows), ("few.jsonl", rows[:FEW_ROWS])]:
        Path(name).write_text("".join(json.dumps(row) + "\n" for row in part))
    return rows


def measure_rows(bench: Bench) -> Comparison:
    functions: dict[str, Any] = {}
    exec(FUNCTIONS, functions)  # noqa: S102
    convert = functions["convert"]

    def loop() -> None:
        with open("rows.jsonl") as lines:
            for line in lines:
                convert(json.loads(line))

    bolt = 'script = "functions.py"\nfunction = "convert"\nfields = { user = "text", section = "text", cents = "int" }'
    name = "function for each row"
    return bench.compare(name, lambda: bench.pipeline(bolt), "a loop that parses JSON", lambda: bench.rate(loop))


def measure_count(bench: Bench) -> Comparison:
    bolt = 'script = "functions.py"\nfunction = "count"\nkey = ["user"]\nfields = { user = "text", n = "int" }'
    Path("flow.py").write_text(BYTEWAX)
    command = [sys.executable, "-m", "bytewax.run", "flow:flow", "-r", "work/state", "-s", "1", "-b", "0"]
    set_up = [sys.executable, "-m", "bytewax.recovery", "work/state", "1"]
    return bench.compare(
        "keyed count with checkpoints",
        lambda: bench.pipeline(bolt, "--state", "work/state"),
        "Bytewax",
        lambda: bench.net_rate(lambda _: command, set_up),
    )


def measure_model(bench: Bench, rows: list[dict[str, Any]]) -> Comparison:
    features = np.array([[row["amount"], row["hour"]] for row in rows])
    labels = features[:5_000, 0] * np.random.default_rng(1).uniform(size=5_000) > 200
    model = RandomForestClassifier(50, max_depth=8, random_state=1).fit(features[:5_000], labels)
    Path("model.pickle").write_bytes(pickle.dumps(model))
    Path("model.py").write_text(MODEL)
    batches = [features[start : start + BATCH_SIZE] for start in range(0, len(rows), BATCH_SIZE)]
    return bench.compare(
        "batch function",
        lambda: bench.pipeline('script = "model.py"\nfunction = "score"\nbatch = true\nfields = { risk = "float" }'),
        "predict_proba",
        lambda: bench.rate(lambda: list(map(model.predict_proba, batches))),
    )


def main() -> None:
    parts = ["rows", "count", "model"]
    parser = base_parser("python", __doc__)
    parser.set_defaults(cores=1)
    parser.add_argument("--rows", metavar="N", type=positive_int, default=500_000, help="default: %(default)s")
    parser.add_argument("--rounds", metavar="N", type=positive_int, default=5, help="default: %(default)s")
    parser.add_argument("--only", nargs="+", choices=parts, default=parts)
    options = parse(parser)

    bench = Bench(options.squall, options.rows, options.rounds)
    comparisons = []
    with tempfile.TemporaryDirectory() as folder:
        os.chdir(folder)
        rows = write_rows(bench.rows)
        Path("functions.py").write_text(FUNCTIONS)
        if "rows" in options.only:
            comparisons.append(measure_rows(bench))
        if "count" in options.only:
            comparisons.append(measure_count(bench))
        if "model" in options.only:
            comparisons.append(measure_model(bench, rows))
    print_comparisons(comparisons)


if __name__ == "__main__":
    main()
