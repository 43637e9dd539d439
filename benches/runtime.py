"""Runs the benchmarks of `squall-bench`, which must be next to the `squall` binary.

Exits with 1 if a run fails or a ratio is outside its limit. A benchmark can measure a baseline beside a metric. The
ratio is then taken within each round, because a machine's speed can change within minutes.
"""

import json
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import Any

from harness import saved
from harness.options import Options, add_saving, base_parser, parse, positive_int
from harness.report import print_table, spread

# Benchmarks with these prefixes run only if they are selected.
SLOW = ("cluster-", "connector-", "masters-")

Json = dict[str, Any]


@dataclass
class Metric:
    """The results of one metric in the rounds that succeeded, and the reasons why the others failed."""

    values: list[float]
    ratios: list[float]
    failures: list[str]

    @staticmethod
    def of(name: str, runs: Sequence[Json]) -> Metric:
        metric = Metric([], [], [])
        for run in runs:
            value = run["metrics"].get(name)
            if not run["ok"] or value is None:
                metric.failures.append(run["why"] or f"no {name}")
                continue

            metric.values.append(value)
            if base := run["metrics"].get(f"{name}_base"):
                metric.ratios.append(value / base)
        return metric

    def meets(self, limit: Json | None) -> bool:
        """Returns whether no round failed, and the median ratio is at least the `min` or at most the `max`."""
        if self.failures:
            return False
        if limit is None:
            return True
        if not self.ratios:
            return False

        ratio = median(self.ratios)
        return bool(ratio >= limit["min"] if "min" in limit else ratio <= limit["max"])

    def verdict(self, limit: Json | None) -> str:
        if limit is None:
            return ""
        bound = f"≥ {limit['min']:g}" if "min" in limit else f"≤ {limit['max']:g}"
        return f"{bound}: {'yes' if self.meets(limit) else '**no**'}"


def choose(names: Sequence[str], only: Sequence[str]) -> list[str]:
    """Returns the benchmarks to run. Exits if a pattern in `only` matches none."""

    def matches(name: str, pattern: str) -> bool:
        return name == pattern or (pattern.endswith("-") and name.startswith(pattern))

    for pattern in only:
        if not any(matches(name, pattern) for name in names):
            sys.exit(f"error: there is no benchmark `{pattern}`; choose from {', '.join(names)}")

    if not only:
        return [name for name in names if not name.startswith(SLOW)]
    return [name for name in names if any(matches(name, pattern) for pattern in only)]


def run_round(options: Options, program: Path, name: str, number: int) -> Json:
    settings = {"round": number, "name": name, "seconds": options.seconds, "cores": options.cores}
    if run := saved.find(options, settings):
        return run

    print(f"round {number}: {name}", file=sys.stderr)
    length = [] if options.seconds is None else ["--seconds", str(options.seconds)]
    try:
        run = json.loads(subprocess.check_output([str(program), "run", name, *length]))
    except (subprocess.CalledProcessError, json.JSONDecodeError) as error:
        return {"ok": False, "why": str(error), "metrics": {}}

    if run["ok"]:
        saved.append(options, settings | run)
    return dict(run)


def main() -> None:
    parser = base_parser("runtime", __doc__)
    add = parser.add_argument
    add(
        "--only",
        metavar="NAME",
        action="append",
        default=[],
        help=f"run this benchmark, or all with this prefix if it ends in - (default: all but {' '.join(SLOW)})",
    )
    add("--rounds", metavar="N", type=positive_int, default=5, help="runs of each benchmark (default: %(default)s)")
    add("--seconds", metavar="S", type=float, help="length of a run (default: depends on the benchmark)")
    add_saving(parser)
    options = parse(parser)

    program = options.squall.with_name("squall-bench")
    if not program.exists():
        parser.error(f"{program} does not exist; build the package squall-benches")
    listed = map(json.loads, subprocess.check_output([program, "list"]).splitlines())
    benches = {bench["name"]: bench["rows"] for bench in listed}

    table = []
    missed = []
    for name in choose(list(benches), options.only):
        runs = [run_round(options, program, name, number) for number in range(1, options.rounds + 1)]
        for row in benches[name]:
            metric = Metric.of(row["metric"], runs)
            results = [spread(values) if values else "" for values in (metric.values, metric.ratios)]
            table.append([name, row["metric"], row["unit"], *results, metric.verdict(row.get("limit"))])

            if metric.failures:
                missed.append(f"{name}: {len(metric.failures)} of {len(runs)} rounds failed: {metric.failures[0]}")
            elif not metric.meets(row.get("limit")):
                missed.append(f"{name}: {row['metric']} is outside its limit")

    print_table(["benchmark", "metric", "unit", "median (min–max)", "ratio to the baseline", "limit"], table)
    if missed:
        sys.exit("\n".join(dict.fromkeys(missed)))


if __name__ == "__main__":
    main()
