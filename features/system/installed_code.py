"""Identifies the code that this process runs, so that it never reuses results of other code."""

from __future__ import annotations

import hashlib
import platform
import sys
from functools import cache
from pathlib import Path


@cache
def environment_fingerprint() -> list[str]:
    """Returns the Python version, CPU architecture and installed package versions."""
    # Ray and setuptools add folders of their own when they are imported. Counting those would make
    # the result depend on what a process has done before.
    folders = [Path(folder) for folder in sys.path if Path(folder).is_dir()]
    installed = [folder for folder in folders if any(folder.glob("*.dist-info"))]
    folders = [folder for folder in installed if folder.parent.parent not in installed]
    distributions = {info.name for folder in folders for info in folder.glob("*.dist-info")}
    return [platform.python_version(), platform.machine(), *sorted(distributions)]


@cache
def source_digest(package: str) -> str:
    """Hashes the Python files of one of Tondo's packages, such as ``features``."""
    folder, digest = Path(__file__).resolve().parents[2] / package, hashlib.sha256()
    for file in sorted(folder.rglob("*.py")):
        digest.update(b"%b\0%b\0" % (bytes(file.relative_to(folder)), file.read_bytes()))
    return digest.hexdigest()
