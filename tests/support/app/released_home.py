"""The homes that releases wrote, each with a project, data and models."""

from __future__ import annotations

import re
import tarfile
from pathlib import Path

from tests.support.paths import ROOT

RELEASED = ROOT / "tests" / "released"


def unpacked(folder: Path, version: int = 1) -> Path:
    """Unpacks the archive of a format; returns the project that has the home inside."""
    with tarfile.open(RELEASED / f"home-v{version}.tar.xz") as archive:
        archive.extractall(folder)
    if version == 1:
        write_full_names(folder / "shop")
    return folder / "shop"


def write_full_names(project: Path) -> None:
    """Takes the upgrade step for short imports in a project's files, but not in its home."""
    for file in (*project.glob("*.py"), *project.glob("models/*/*.py")):
        text = re.sub(r"from (features|training)", r"from tondo.\1", file.read_text())
        file.write_text(re.sub(r"import (features|training)\S*", r"from tondo import \1", text))
