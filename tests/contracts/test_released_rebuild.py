"""Versions that commit afa5ef2 trained are rebuilt, or the difference is explained."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.app.released_home import unpacked

pytestmark = [pytest.mark.thorough, pytest.mark.xdist_group("released homes")]


def test_a_pipeline_is_rebuilt_up_to_rounding(
    tondo: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The last digits of scikit-learn's coefficients depend on the machine that fits them."""
    project = unpacked(tmp_path, 3)
    monkeypatch.setenv("TONDO_HOME", str(project / ".tondo"))
    monkeypatch.chdir(project)
    ran = tondo("models", "rebuild", "shop.pipeline:1")
    assert ran.code == 0 or "are the same up to rounding" in " ".join(ran.err.split())
    ran = tondo("models", "rebuild", "shop.custom:1")
    assert "are the same up to rounding" in " ".join(ran.err.split())
    assert "python 3.11.7 →" in ran.err
