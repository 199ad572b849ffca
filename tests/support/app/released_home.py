"""The homes that releases wrote, each with a project, data and models."""

from __future__ import annotations

import tarfile
from pathlib import Path

from tests.support.paths import ROOT

RELEASED = ROOT / "tests" / "released"


def unpacked(folder: Path, version: int = 1) -> Path:
    """Unpacks the archive of a format; returns the project that has the home inside."""
    with tarfile.open(RELEASED / f"home-v{version}.tar.xz") as archive:
        archive.extractall(folder, filter="data")
    return folder / "shop"
