"""Starts a suite with an interpreter that has the packages it imports."""

import argparse
import os
import sys
from pathlib import Path

from harness.cache import BYTEWAX, Cache

SCIKIT_LEARN = ["numpy==2.6.0", "scikit-learn==1.10.0"]
KAFKA = ["confluent-kafka==2.16.2"]
PACKAGES = {
    "commit_latency": KAFKA,
    "everyday": KAFKA,
    "nexmark.kafka": KAFKA,
    "operator_speed": [*SCIKIT_LEARN, "onnxruntime==1.32.0", "river==0.27.0", "skl2onnx==1.20.0"],
    "python_speed": [*SCIKIT_LEARN, *BYTEWAX],
    # Later packages download the generators instead of including them.
    "tpc": ["duckdb==1.1.3"],
}


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, add_help=False, allow_abbrev=False)
    parser.add_argument("module")
    parser.add_argument("--cache", type=Path, required=True)
    options, _ = parser.parse_known_args()

    packages = PACKAGES.get(options.module)
    python = str(Cache(options.cache.resolve()).python(*packages)) if packages else sys.executable
    os.execv(python, [python, "-m", *sys.argv[1:]])


if __name__ == "__main__":
    main()
