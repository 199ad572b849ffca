"""The join part of the growth benchmark."""

from __future__ import annotations

import sys
from pathlib import Path

import pytest

from tondo.examples.bench.growth import joins


def test_the_ratios_are_null_without_duckdb(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other parts do not need DuckDB, so its absence must not fail the benchmark."""
    monkeypatch.setitem(sys.modules, "duckdb", None)
    values, ratios = joins.measure(tmp_path, 200)
    assert "pip install duckdb" in values["joins"]
    assert list(ratios.values()) == [None] * 3
