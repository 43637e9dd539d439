"""Records the edit plan and the state layouts of each topology in the folder, and of the releases' cases and queries.

NAME.json has these keys:

file         the topology, relative to the folder of all releases
logic        for a file in this folder, the text whose hash tells the masters that it is unchanged
components   the name of each component, with its state version
plan         the edit plan
layouts      the state layouts of the bolts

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

    versions = {}
    layouts = []
    for component in description["components"]:
        versions[component["id"]] = component.get("state", {}).get("version", 0)

        if layout := component.get("config", {}).get("squall.state_layout"):
            layouts.append({"id": component["id"], "version": component["state"]["version"], "layout": layout})

    return {
        "logic": response["Ok"]["logic"],
        "components": versions,
        "plan": description["config"]["squall.plan"],
        "layouts": layouts,
    }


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


def shared_topologies(root: Path) -> dict[str, Path]:
    """Returns the topologies of the releases' cases, and their pinned queries."""
    topologies = {}
    for path in root.glob("*/*/expected.txt"):
        case = path.parent

        # Release 0.3.0 has extended the cases of 0.2.0, and the tests edit `wall_clock`.
        if case.parent.name != "0.2.0" and case.name != "wall_clock":
            topologies[f"{case.parent.name}-{case.name}"] = topology_of(case)

    for path in root.glob("*/queries/*.toml"):
        # `plans/` has the current examples.
        if not path.stem.startswith("example-"):
            topologies[f"{path.parent.parent.name}-{path.stem}"] = path

    return topologies


def freeze(binary: Path, folder: Path) -> None:
    release = folder.parent

    topologies = shared_topologies(release.parent)
    for path in [*folder.glob("*.toml"), *folder.glob("*.sql")]:
        topologies[path.stem] = path

    for name, topology in sorted(topologies.items()):
        path = folder / f"{name}.json"
        if not path.exists():
            record = local(binary, topology) if name == "local" else compiled(binary, topology)
            if topology.parent != folder:
                del record["logic"]

            write(path, {"file": str(topology.relative_to(release.parent)), **record})
