"""Reads the resource usage of running processes from their folders in /proc."""

import os
from collections.abc import Iterable
from pathlib import Path

# Cumulative figures by name. The cost of a job is the difference between two readings.
Usage = dict[str, float]


def proc(pid: int) -> Path:
    return Path(f"/proc/{pid}")


def proc_value(process: Path, file: str, label: str) -> int:
    lines = (process / file).read_text().splitlines()
    return next(int(line.split()[1]) for line in lines if line.startswith(label))


def cpu_times(process: Path, children: bool = False) -> tuple[float, float]:
    """Returns the user and kernel seconds of a process, or of the children that it has waited for."""
    fields = (process / "stat").read_text().rpartition(")")[2].split()
    user, kernel = fields[13:15] if children else fields[11:13]
    ticks = os.sysconf("SC_CLK_TCK")
    return int(user) / ticks, int(kernel) / ticks


def cpu_seconds(process: Path) -> float:
    return sum(cpu_times(process))


def cpu_usage(role: str, processes: Iterable[Path], children: bool = False) -> Usage:
    """Returns the sums of `cpu_times` as `ROLE user` and `ROLE kernel`."""
    user, kernel = zip(*(cpu_times(process, children) for process in processes), strict=True)
    return {f"{role} user": sum(user), f"{role} kernel": sum(kernel)}


def total_cpu(usage: Usage, role: str = "") -> float:
    """Returns the CPU-seconds of one role, or of all."""
    return sum(value for name, value in usage.items() if name.startswith(role) and name.endswith((" user", " kernel")))


def difference(after: Usage, before: Usage) -> Usage:
    return {name: value - before[name] for name, value in after.items()}
