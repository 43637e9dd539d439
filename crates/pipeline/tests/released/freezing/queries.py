"""Records how the release plans each NAME.toml.

NAME.txt    the components, with their state versions
NAME.plan   the plan of each query, from `squall check --explain`
"""

import json
import subprocess
from pathlib import Path

from .run import INTERRUPTED_AT, Run, read_manifest


def freeze(binary: Path, folder: Path) -> None:
    for topology in sorted(folder.glob("*.toml")):
        run = Run(binary, topology)
        run.finish(INTERRUPTED_AT, "--for", "2s")

        components = read_manifest(run.savepoint())["components"]
        versions = [f"{component['name']} {component['format']['version']}\n" for component in components]
        topology.with_suffix(".txt").write_text("".join(sorted(versions)))

        outline = json.loads(subprocess.check_output([binary, "check", topology, "--explain", "-o", "json"]))
        plans = [f"[{query['name']}]\n{query['plan'].rstrip()}\n" for query in outline["components"] if "plan" in query]
        topology.with_suffix(".plan").write_text("".join(plans))
