"""A home with data to back up."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.conftest import Tondo
from tests.support.app.released_home import unpacked


@pytest.fixture
def shop(tmp_path: Path, tondo: Tondo, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A project with a home that has data, models and predictions, and this process in it."""
    project = unpacked(tmp_path)
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    monkeypatch.chdir(project)
    return project


def labels(tondo: Tondo) -> dict[str, str]:
    """Those of the champion."""
    (champion,) = tondo("models", "search", "alias=champion", "-o", "json").data
    return champion["labels"]
