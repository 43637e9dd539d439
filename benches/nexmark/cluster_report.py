"""Summarises the rounds of a cluster benchmark as Markdown tables."""

from dataclasses import dataclass
from statistics import median

from harness.options import SQUALL, Options
from harness.report import figure, print_table, ratios, spread, without_startup
from harness.usage import Usage, total_cpu

ROLES = ["slots", "workers", "masters"]


@dataclass(frozen=True)
class Round:
    """The cost of a query on an engine, for the start-up input and for the full one."""

    startup: Usage
    full: Usage


# Rounds by query and engine.
Results = dict[tuple[str, str], list[Round]]


def gross_cpu(rounds: list[Round]) -> list[float]:
    return [total_cpu(it.full) for it in rounds]


def net_cpu(rounds: list[Round]) -> list[float]:
    return without_startup(gross_cpu(rounds), [total_cpu(it.startup) for it in rounds])


def net_wall(rounds: list[Round]) -> list[float]:
    return without_startup([it.full["wall"] for it in rounds], [it.startup["wall"] for it in rounds])


def cost_cells(rounds: list[Round]) -> dict[str, str]:
    """Returns the cells that apply to an engine, by heading."""
    medians = {name: median(it.full[name] for it in rounds) for name in rounds[0].full}
    cells = {
        "CPU-s": spread(gross_cpu(rounds)),
        "start-up CPU-s": figure(median(total_cpu(it.startup) for it in rounds)),
        "net s": spread(net_wall(rounds)),
    }

    for role in ROLES:
        if f"{role} user" in medians:
            cells[role] = f"{medians[f'{role} user']:.2f} + {medians[f'{role} kernel']:.2f}"
    if "masters" in cells:
        cells["masters' share, %"] = ratios([100 * total_cpu(it.full, "masters") for it in rounds], gross_cpu(rounds))
    if "written" in medians:
        cells["masters wrote, MB"] = figure(medians["written"] / 1e6)
    if "broker" in medians:
        cells["broker's CPU-s"] = figure(medians["broker"])
    return cells


def ratio_cells(own: list[Round], other: list[Round]) -> list[str]:
    return [
        ratios(gross_cpu(own), gross_cpu(other)),
        ratios(net_cpu(own), net_cpu(other)),
        ratios(net_wall(other), net_wall(own)),
    ]


def print_results(results: Results, options: Options) -> None:
    """Prints the cost of each query on each engine, and the ratios of Squall's cluster to the other engines."""
    print(f"\n{options.events:,} events, {options.cores} cores; median (min–max) of {options.rounds} rounds.")
    print("Slots, workers and masters show user + kernel CPU-seconds. Net figures exclude start-up.")
    costs = {names: cost_cells(rounds) for names, rounds in results.items()}
    headings = dict.fromkeys(heading for cells in costs.values() for heading in cells)
    print_table(
        ["query", "engine", *headings],
        ([*names, *(cells.get(heading, "") for heading in headings)] for names, cells in costs.items()),
    )

    rows = [
        [query, engine, *ratio_cells(results[query, SQUALL], other)]
        for (query, engine), other in results.items()
        if engine != SQUALL and (query, SQUALL) in results
    ]
    if rows:
        print("\nThe figure of Squall's cluster divided by the other engine's, in the same round:")
        print_table(["query", "compared with", "CPU time", "net CPU time", "net rate"], rows)
