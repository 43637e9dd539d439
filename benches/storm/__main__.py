"""Runs one jar on Storm and on Squall, and measures its rate and its recovery from a killed node."""

import shutil
import sys
import time
from collections import defaultdict
from pathlib import Path

from harness.options import SQUALL, Options, base_parser, parse, positive_int
from harness.process import RunError, wait_for
from harness.report import print_table, ratios, spread
from harness.suite import alternate
from storm import clusters

STORMS = {"storm": {}, "storm-batched": {"topology.producer.batch.size": 100, "topology.transfer.batch.size": 100}}
RECOVERY_RATE = 24_000
STEADY_SECONDS = 3
# Nimbus does not time out a task that is younger than `nimbus.task.launch.secs`.
STORM_LAUNCH_SECONDS = 120
# The workers and the offered words per second of each job.
JOBS = {"one": (1, 0), "three": (3, 0), "recovery": (3, RECOVERY_RATE)}
WARM_UP_SECONDS = 30
MEASURED_SECONDS = 15


def reports(file: Path) -> list[list[int]]:
    """Returns the spouts' complete lines: milliseconds, acked words and process."""
    return [[int(field) for field in line.split()] for line in file.read_text().split("\n")[:-1]]


def acked(file: Path, seconds: int) -> list[int]:
    """Returns the acked words in each of the last `seconds`."""
    lines = reports(file)
    now = time.time() * 1000
    return [sum(words for millis, words, _ in lines if (now - millis) // 1000 == age) for age in range(seconds)]


def await_offered_rate(file: Path) -> None:
    def is_reached() -> bool:
        time.sleep(0.2)
        # A mean would let the burst after an outage make up for seconds without output.
        return min(acked(file, STEADY_SECONDS)) >= 0.8 * RECOVERY_RATE

    wait_for(is_reached)


def recovery(file: Path, nodes: list[int]) -> float:
    """Kills a node that runs a spout. Returns the time until the end of the first second with a steady rate."""
    await_offered_rate(file)
    spout = reports(file)[-1][2]
    clusters.kill_node(next(node for node in nodes if spout in clusters.family(node)))

    killed = time.monotonic()
    time.sleep(STEADY_SECONDS)
    await_offered_rate(file)
    return time.monotonic() - killed - (STEADY_SECONDS - 1)


def measure(options: Options, home: Path, folder: Path, job: str, engine: str) -> float:
    workers, offered = JOBS[job]
    file = folder / "progress"
    file.touch()

    arguments = [str(file), str(workers), str(offered)]
    if engine == SQUALL:
        running = clusters.on_squall(options.squall, home, folder, arguments)
    else:
        running = clusters.on_storm(STORMS[engine], home, folder, arguments)

    with running as nodes:
        wait_for(lambda: len({process for *_, process in reports(file)}) == workers)
        if offered:
            time.sleep(0 if engine == SQUALL else STORM_LAUNCH_SECONDS)
            return recovery(file, nodes)

        time.sleep(WARM_UP_SECONDS + MEASURED_SECONDS)
        return sum(acked(file, MEASURED_SECONDS)) / MEASURED_SECONDS / 1e6


def main() -> None:
    parser = base_parser("storm", __doc__)
    add = parser.add_argument
    add("--rounds", metavar="N", type=positive_int, default=3, help="timed rounds (default: %(default)s)")
    add("--jobs", nargs="+", choices=JOBS, default=list(JOBS), help="measurements to take (default: all)")
    options = parse(parser)
    home = clusters.install(options.cache)

    runs = [(job, engine) for job in options.jobs for engine in ["storm", SQUALL, "storm-batched"]]
    runs = [run for run in runs if run != ("recovery", "storm-batched")]
    results = defaultdict(list)
    for number in range(1, options.rounds + 1):
        for job, engine in alternate(runs, number):
            label = f"round {number}: {job} on {engine}"
            folder = options.cache.run_folder(engine)
            try:
                results[job, engine].append(measure(options, home, folder, job, engine))
            except (RunError, TimeoutError) as error:
                sys.exit(f"{label}: failed: {error} (see {folder})")
            shutil.rmtree(folder)
            print(f"{label}: {results[job, engine][-1]:.2f}", file=sys.stderr)

    print(f"\n{options.cores} cores; median (min–max) of {options.rounds} rounds.")
    rows = ([*run, spread(results[run]), ratios(results[run[0], SQUALL], results[run])] for run in runs)
    print_table(["job", "engine", "M words/s, or seconds", "Squall's figure against this"], rows)


if __name__ == "__main__":
    main()
