"""Summarises timed rounds as Markdown tables."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from operator import attrgetter
from statistics import geometric_mean, median

from harness.options import SQUALL, STARTUP_EVENTS, Options
from harness.process import Cost

Measure = Callable[[Cost], float]
WALL: Measure = attrgetter("wall_seconds")
CPU: Measure = attrgetter("cpu_seconds")
PEAK: Measure = attrgetter("peak_mib")


@dataclass
class Result:
    """The runs of one job on one engine. Each list has one entry for each round."""

    # One of "correct", "refused", "failed", "wrong" and "not run".
    status: str = "correct"
    full: list[Cost] = field(default_factory=list)
    startup: list[Cost] = field(default_factory=list)

    def gross(self, measure: Measure) -> list[float]:
        """Returns the seconds of each round, including start-up."""
        return [measure(cost) for cost in self.full]

    def net(self, measure: Measure) -> list[float]:
        """Returns the seconds of each round without start-up."""
        return without_startup(self.gross(measure), [measure(cost) for cost in self.startup])


# Results by job and engine.
Results = Mapping[tuple[str, str], Result]


@dataclass
class Comparison:
    """The rates of Squall and of a baseline in rows per second. Each list has one entry for each round."""

    name: str
    rates: list[float]
    baseline: str
    baseline_rates: list[float]


def without_startup(gross: Sequence[float], startups: Sequence[float]) -> list[float]:
    """Subtracts the median start-up from each run. Returns nothing if it is over two thirds of a run."""
    startup = median(startups)
    return [seconds - startup for seconds in gross] if min(gross) >= 1.5 * startup else []


def figure(value: float) -> str:
    """Formats a value with three significant digits, or as a whole number if it has more."""
    return f"{value:,.0f}" if abs(value) >= 99.95 else f"{value:#.3g}"


def spread(values: Sequence[float]) -> str:
    """Formats the median and the range."""
    if len(values) == 1:
        return figure(values[0])
    return f"{figure(median(values))} ({figure(min(values))}–{figure(max(values))})" if values else "too short"


def ratios(numerators: Sequence[float], denominators: Sequence[float]) -> str:
    """Formats the ratios within each round, which cancel slow changes in the machine's speed."""
    return spread([a / b for a, b in zip(numerators, denominators, strict=True)] if numerators and denominators else [])


def print_row(cells: Sequence[str]) -> None:
    print("|", " | ".join(cells), "|", flush=True)


def print_table(headings: Sequence[str], rows: Iterable[Sequence[str]]) -> None:
    print()
    for row in [headings, ["---"] * len(headings), *rows]:
        print_row([*row, *[""] * (len(headings) - len(row))])


def print_comparisons(comparisons: Iterable[Comparison]) -> None:
    rows = [
        [it.name, spread(it.rates), it.baseline, spread(it.baseline_rates), ratios(it.rates, it.baseline_rates)]
        for it in comparisons
    ]
    print_table(["measurement", "rows/s", "baseline", "rows/s", "ratio"], rows)


def cost_cells(result: Result, events: int) -> list[str]:
    if result.status != "correct":
        return [result.status]
    millions, net_millions = events / 1e6, (events - STARTUP_EVENTS) / 1e6
    wall, cpu, peak = (median(result.gross(measure)) for measure in (WALL, CPU, PEAK))
    startup_wall, startup_cpu, startup_peak = (median(map(measure, result.startup)) for measure in (WALL, CPU, PEAK))
    return [
        spread([net_millions / seconds for seconds in result.net(WALL)]),
        spread([seconds / net_millions for seconds in result.net(CPU)]),
        f"{millions / wall:.3f}",
        f"{cpu / millions:.2f}",
        f"{cpu / wall:.1f}",
        f"{peak:.0f}",
        f"{startup_wall:.2f} / {startup_cpu:.2f} / {startup_peak:.0f}",
    ]


def ratio_cells(squall: Result, other: Result) -> list[str]:
    # A rate is the inverse of a duration, so Squall's duration is the denominator.
    return [
        ratios(other.net(WALL), squall.net(WALL)),
        ratios(squall.net(CPU), other.net(CPU)),
        ratios(other.gross(WALL), squall.gross(WALL)),
        ratios(squall.gross(CPU), other.gross(CPU)),
    ]


def print_timings(results: Results, options: Options) -> None:
    """Prints the cost of each job on each engine, and Squall's ratios to the other engines."""
    state = ", with --state" if options.state else ""
    print(f"\n{options.events:,} events, {options.cores} cores{state}; median (min–max) of {options.rounds} rounds.")
    print("Net figures exclude start-up.")
    costs = ["net M events/s", "net CPU-s per M", "gross M events/s", "gross CPU-s per M", "cores used", "peak MiB"]
    print_table(
        ["job", "engine", *costs, "start-up s / CPU-s / MiB"],
        ([*names, *cost_cells(result, options.events)] for names, result in results.items()),
    )
    rows = [
        [job, engine, *ratio_cells(results[job, SQUALL], other)]
        for (job, engine), other in results.items()
        if engine != SQUALL and other.status == results[job, SQUALL].status == "correct"
    ]
    if rows:
        print("\nSquall's figure divided by the other engine's, in the same round:")
        print_table(["job", "compared with", "net rate", "net CPU time", "gross rate", "gross CPU time"], rows)
        print_means(results, options)


def print_means(results: Results, options: Options) -> None:
    """Prints the geometric mean of the median ratios of net rates, over the jobs that have one."""
    print()
    for engine in options.engines():
        pairs = [(results[job, engine], results[job, SQUALL]) for job in options.jobs if engine != SQUALL]
        times = [(a.net(WALL), b.net(WALL)) for a, b in pairs if a.status == b.status == "correct"]
        medians = [median(a / b for a, b in zip(other, own, strict=True)) for other, own in times if other and own]
        if len(medians) > 1:
            print(f"Geometric mean of the net rate against {engine}: {geometric_mean(medians):.2f} ({len(medians)} jobs)")


def print_statuses(results: Results, options: Options) -> None:
    """Prints how many jobs each engine got right, and names all the others."""
    print()
    for engine in options.engines():
        jobs: dict[str, list[str]] = {"correct": []}
        for job in options.jobs:
            jobs.setdefault(results[job, engine].status, []).append(job)
        correct = f"{len(jobs.pop('correct'))} of {len(options.jobs)} correct"
        print(f"{engine}:", "; ".join([correct, *(f"{status}: {' '.join(names)}" for status, names in jobs.items())]))
