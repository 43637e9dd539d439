"""Records the edit plan and the state layouts of each topology in the folder, and of the previous release's cases.

NAME.json   the topology's `file`, relative to the folder of all releases; its `plan`; and the `layouts` of its bolts

The binary compiles each file as it does for a master, so it opens no connection. Only `local.toml` runs, because a
cluster has no standard input. An existing record is kept.
"""

import json
import subprocess
from pathlib import Path
from typing import Any

from .run import Run, require, topology_of

# The tests compile with the same folder.
BASE_FOLDER = "/data"


def compiled(binary: Path, topology: Path) -> dict[str, Any]:
    run = Run(binary, topology)
    files = [str(path.relative_to(run.folder)) for path in run.folder.rglob("*") if path.is_file()]
    request = json.dumps({"text": topology.read_text(), "files": files, "base_folder": BASE_FOLDER})

    output = subprocess.check_output([binary, "--compile-for-master"], input=request, cwd=run.folder, text=True)
    response = json.loads(output)
    require("Ok" in response, f"{topology} is invalid: {response}")
    description = response["Ok"]["description"]

    layouts = []
    for component in description["components"]:
        if layout := component.get("config", {}).get("squall.state_layout"):
            layouts.append({"id": component["id"], "version": component["state"]["version"], "layout": layout})

    return {"plan": description["config"]["squall.plan"], "layouts": layouts}


def local(binary: Path, topology: Path) -> dict[str, Any]:
    run = Run(binary, topology)
    subprocess.run(run.command("--for", "1s"), cwd=run.folder, input=b"", check=True, capture_output=True)

    cell = (run.folder / "state/plan.cell").read_bytes()
    plan = json.loads(cell[cell.index(b'{"has_checkpoints"') : cell.rindex(b"}") + 1])

    return {"plan": plan, "layouts": []}


def write(path: Path, record: dict[str, Any]) -> None:
    """Writes JSON that has one line for each node and layout."""
    text = json.dumps(record, separators=(",", ":"))

    for item in record["plan"]["nodes"] + record["layouts"]:
        line = json.dumps(item, separators=(",", ":"))
        text = text.replace(line, f"\n{line}")

    path.write_text(text + "\n")


def freeze(binary: Path, folder: Path) -> None:
    release = folder.parent
    earlier = max(path.parent for path in release.parent.glob("*/input") if path.parent < release)

    topologies = {path.stem: path for path in [*folder.glob("*.toml"), *folder.glob("*.sql")]}
    for path in earlier.glob("*/expected.txt"):
        topologies[f"{earlier.name}-{path.parent.name}"] = topology_of(path.parent)

    for name, topology in sorted(topologies.items()):
        path = folder / f"{name}.json"
        if not path.exists():
            record = local(binary, topology) if name == "local" else compiled(binary, topology)
            write(path, {"file": str(topology.relative_to(release.parent)), **record})
