"""Packs the `squall` binary and the Python package into a wheel, and prints its path.

Usage: build_wheel.py BINARY VERSION FOLDER
"""

import base64
import hashlib
import platform
import re
import sys
import zipfile
from pathlib import Path

HERE = Path(__file__).parent


def platform_tag(binary: bytes) -> str:
    """Return the tag of the machines that can run a binary, from the newest glibc symbol that it needs."""
    minor = max(int(it) for it in re.findall(rb"\0GLIBC_2\.(\d+)", binary))
    return f"manylinux_2_{minor}_{platform.machine()}"


def build(binary_path: Path, cargo_version: str, folder: Path) -> Path:
    """Write the wheel into `folder`, and return its path."""
    binary, version = binary_path.read_bytes(), cargo_version.replace("-dev", ".dev0")
    name, tag = f"squall-{version}", f"py3-none-{platform_tag(binary)}"
    info, script = f"{name}.dist-info", f"{name}.data/scripts/squall"
    metadata = (
        f"Metadata-Version: 2.4\nName: squall\nVersion: {version}\nSummary: A distributed stream processor\n"
        "License-Expression: Apache-2.0\nLicense-File: LICENSE\nRequires-Python: >=3.9\n"
    )
    files = {f"squall/{file}": (HERE / "squall" / file).read_bytes() for file in ["__init__.py", "py.typed"]}
    files[script] = binary
    files[f"{info}/licenses/LICENSE"] = (HERE / "../../../LICENSE").read_bytes()
    files[f"{info}/METADATA"] = metadata.encode()
    files[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: squall\nRoot-Is-Purelib: false\nTag: {tag}\n".encode()
    record = ""
    for path, data in files.items():
        digest = base64.urlsafe_b64encode(hashlib.sha256(data).digest()).rstrip(b"=").decode()
        record += f"{path},sha256={digest},{len(data)}\n"
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()
    wheel = folder / f"{name}-{tag}.whl"
    with zipfile.ZipFile(wheel, "w") as archive:
        for path, data in files.items():
            entry = zipfile.ZipInfo(path)
            entry.external_attr = (0o100755 if path == script else 0o100644) << 16
            archive.writestr(entry, data, zipfile.ZIP_DEFLATED)
    return wheel


if __name__ == "__main__":
    print(build(Path(sys.argv[1]), sys.argv[2], Path(sys.argv[3])))
