"""Measures the `alert`, `learn`, `anomaly` and `onnx` bolts against their baselines, on synthetic data.

Everything runs on one core. A rate is rows per second of CPU time, and is the median of the rounds.

Squall's rate is that of a whole `squall run`, including its start and the decoding of a CSV file. river and
onnxruntime get their rows in memory. For `onnx`, a second ratio subtracts the time of a run without the bolt.

The binary needs the feature `onnx`. Takes about 90 seconds with a release build.
"""

import resource
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import onnxruntime
from numpy.typing import NDArray
from river import anomaly, linear_model, preprocessing
from skl2onnx import to_onnx
from sklearn.ensemble import RandomForestClassifier
from sklearn.linear_model import LogisticRegression
from sklearn.neural_network import MLPClassifier

from harness.options import base_parser, parse, positive_int
from harness.report import Comparison, print_comparisons

KEYS = 100_000
BATCH_SIZE = 256
FEATURES = [f"x{index}" for index in range(10)]
RANDOM = np.random.default_rng(1)


@dataclass
class Bench:
    """The settings of all measurements."""

    squall: Path
    folder: Path
    scale: float
    rounds: int

    def rows(self, count: int) -> int:
        return max(int(count * self.scale), 1_000)

    def seconds(self, work: Callable[[], object]) -> float:
        """Returns the median CPU time of `work`, including its child processes."""

        def clock() -> float:
            children = resource.getrusage(resource.RUSAGE_CHILDREN)
            return time.process_time() + children.ru_utime + children.ru_stime

        def once() -> float:
            start = clock()
            work()
            return clock() - start

        return statistics.median(once() for _ in range(self.rounds))

    def run(self, spout: str, bolt: str, rare: str = "") -> float:
        """Returns the CPU time of a topology. A `rare` condition keeps the sink from dominating it."""
        text = f'name = "bench"\n[spout.rows]\ntype = "file"\n{spout}\n[bolt.work]\n{bolt}\n'
        if rare:
            text += f'[bolt.rare]\nsql = "SELECT * FROM work WHERE {rare}"\n'
        text += f'[sink.out]\ntype = "stdout"\ninput = "{"rare" if rare else "work"}"\n'
        (self.folder / "bench.toml").write_text(text)
        return self.seconds(self.run_file)

    def run_file(self) -> None:
        command = [str(self.squall), "run", "bench.toml"]
        done = subprocess.run(command, cwd=self.folder, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE, check=False)
        if done.returncode != 0:
            sys.exit(done.stderr.decode())


def measure_alert(bench: Bench) -> Iterator[Comparison]:
    count = bench.rows(2_000_000)
    devices, temps = RANDOM.integers(0, KEYS, count).tolist(), RANDOM.uniform(0, 100, count).tolist()
    with (bench.folder / "readings.csv").open("w") as file:
        file.write("device,temp,at\n")
        file.writelines(f"device-{devices[at]},{temps[at]:.2f},{at}\n" for at in range(count))
    spout = 'path = "readings.csv"\n'
    spout += 'fields = { device = "text", temp = "float", at = { type = "timestamp", unit = "ms" } }\n'
    alert = 'type = "alert"\ninput = "rows"\nkey = ["device"]\nwhen = "temp > 99.9"'
    for name, order in [("arrival order", ""), ("event time", 'event_time = { field = "at", max_delay = "1s" }')]:
        plain = bench.run(spout + order, 'sql = "SELECT * FROM rows WHERE temp > 99.9"')
        yield Comparison(f"alert, {name}", [count / bench.run(spout + order, alert)], "filter", [count / plain])


def write_samples(bench: Bench) -> tuple[str, NDArray[np.float64], NDArray[np.int64]]:
    """Writes rows with features and a label. Returns the options of their spout, the features and the labels."""
    values = RANDOM.uniform(size=(bench.rows(1_000_000), len(FEATURES))).round(4)
    labels = (values[:, :5].sum(axis=1) + RANDOM.normal(scale=0.3, size=len(values)) > 2.5).astype(np.int64)
    header = ",".join([*FEATURES, "y"])
    np.savetxt(bench.folder / "samples.csv", np.column_stack([values, labels]), "%g", ",", header=header, comments="")
    fields = ", ".join(f'{name} = "float"' for name in FEATURES)
    return f'path = "samples.csv"\nfields = {{ {fields}, y = "int" }}', values, labels


def measure_learning(
    bench: Bench, spout: str, values: NDArray[np.float64], labels: NDArray[np.int64]
) -> Iterator[Comparison]:
    rows = [dict(zip(FEATURES, row, strict=True)) for row in values[: bench.rows(20_000)].tolist()]

    def logistic() -> None:
        model = preprocessing.StandardScaler() | linear_model.LogisticRegression()
        for row, label in zip(rows, labels[: len(rows)].astype(bool).tolist(), strict=True):
            model.predict_proba_one(row)
            model.learn_one(row, label)

    def trees() -> None:
        model = anomaly.HalfSpaceTrees(seed=1)
        for row in rows:
            model.score_one(row)
            model.learn_one(row)

    ranges = [[0, 1]] * len(FEATURES)
    for name, options, output, work in [
        ("learn, logistic", 'type = "learn"\nmodel = "logistic"\nlabel = "y"', "prediction", logistic),
        (
            "anomaly, half-space trees",
            f'type = "anomaly"\nmethod = "half_space_trees"\nranges = {ranges}',
            "score",
            trees,
        ),
    ]:
        seconds = bench.run(spout, f'{options}\ninput = "rows"\nfeatures = {FEATURES}', f"{output} > 1")
        yield Comparison(name, [len(values) / seconds], "river", [len(rows) / bench.seconds(work)])


def score(session: onnxruntime.InferenceSession, batches: list[NDArray[np.float32]]) -> None:
    for batch in batches:
        session.run(None, {"X": batch})


def measure_onnx(
    bench: Bench, spout: str, values: NDArray[np.float64], labels: NDArray[np.int64]
) -> Iterator[Comparison]:
    count, floats = len(values), values.astype(np.float32)
    batches = [floats[start : start + BATCH_SIZE] for start in range(0, count, BATCH_SIZE)]
    settings = onnxruntime.SessionOptions()
    settings.intra_op_num_threads = settings.inter_op_num_threads = 1
    bolt = f'type = "onnx"\ninput = "rows"\nmodel = "model.onnx"\nfeatures = {FEATURES}\nbatch_size = {BATCH_SIZE}\n'
    bolt += 'outputs = { class = "label", risk = "probabilities[1]" }'
    without = bench.run(spout, 'sql = "SELECT *, x0 AS risk FROM rows"', "risk > 2")
    models: dict[str, Any] = {
        "logistic": LogisticRegression(),
        "forest": RandomForestClassifier(20, max_depth=6, random_state=1),
        "MLP": MLPClassifier([64, 32], tol=0.01, random_state=1),
    }
    for name, model in models.items():
        exported = to_onnx(model.fit(floats[:2_000], labels[:2_000]), floats[:1], options={"zipmap": False})
        (bench.folder / "model.onnx").write_bytes(exported.SerializeToString())
        session = onnxruntime.InferenceSession(exported.SerializeToString(), settings)
        theirs, ours = bench.seconds(partial(score, session, batches)), bench.run(spout, bolt, "risk > 2")
        yield Comparison(f"onnx, {name}, whole run", [count / ours], "onnxruntime", [count / theirs])
        if ours > without:
            yield Comparison(f"onnx, {name}, bolt only", [count / (ours - without)], "onnxruntime", [count / theirs])


def main() -> None:
    parts = ["alert", "learning", "onnx"]
    parser = base_parser("operators", __doc__)
    parser.set_defaults(cores=1)
    parser.add_argument("--scale", type=float, default=1.0, help="multiplies the numbers of rows")
    parser.add_argument("--rounds", metavar="N", type=positive_int, default=3, help="default: %(default)s")
    parser.add_argument("--only", nargs="+", choices=parts, default=parts)
    options = parse(parser)

    comparisons: list[Comparison] = []
    with tempfile.TemporaryDirectory() as folder:
        bench = Bench(options.squall, Path(folder), options.scale, options.rounds)
        if "alert" in options.only:
            comparisons += measure_alert(bench)
        samples = write_samples(bench)
        if "learning" in options.only:
            comparisons += measure_learning(bench, *samples)
        if "onnx" in options.only:
            comparisons += measure_onnx(bench, *samples)
    print_comparisons(comparisons)


if __name__ == "__main__":
    main()
