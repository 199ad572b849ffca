"""The homes that releases wrote, each with a project, data and models."""

from __future__ import annotations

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
    return folder / "shop"
