"""The homes that releases wrote, each with a project, data and models."""

from __future__ import annotations

import re
import tarfile
from pathlib import Path

from tests.support.paths import ROOT

RELEASED = ROOT / "tests" / "released"


def extract_all(archive: tarfile.TarFile, folder: Path) -> None:
    """Extracts a trusted archive. Python before 3.11.4 has no filters, and 3.12 warns without."""
    archive.extraction_filter = getattr(tarfile, "data_filter", None)
    archive.extractall(folder)


def unpacked(folder: Path, version: int = 1) -> Path:
    """Unpacks the archive of a format; returns the project that has the home inside."""
    with tarfile.open(RELEASED / f"home-v{version}.tar.xz") as archive:
        extract_all(archive, folder)
    if version == 1:
        write_full_names(folder / "shop")
    return folder / "shop"


def write_full_names(project: Path) -> None:
    """Takes the upgrade step for short imports in a project's files, but not in its home."""
    for file in (*project.glob("*.py"), *project.glob("models/*/*.py")):
        text = re.sub(r"from (features|training)", r"from tondo.\1", file.read_text())
        file.write_text(re.sub(r"import (features|training)\S*", r"from tondo import \1", text))
