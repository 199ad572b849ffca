"""Samples of large logs read only some of the files."""

from __future__ import annotations

from pathlib import Path

import pyarrow as pa
import pytest

from tests.unit.conftest import create_table
from tondo.features.offline import log_sample
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import Condition


def test_a_huge_log_is_sampled_by_file(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The total is scaled up from the matching rows of the files that were read."""
    lake, tables = IcebergLake(tmp_path), ["lake.log"]
    for file in range(12):
        create_table(lake, tables[0], pa.table({"file": [file] * 10, "version": [1, 2] * 5}))
    monkeypatch.setattr(log_sample, "MAX_SCANNED_ROWS", 60)
    sample = log_sample.sample_log(lake, tables, ["file"], [Condition("version", "==", 2)])
    assert 3 <= len(sample.rows["file"].unique()) <= 9
    assert (sample.total, sample.is_partial) == (60, True)
    empty = log_sample.sample_log(lake, tables, ["file"], [Condition("version", "==", 3)])
    assert (empty.total, empty.rows.column_names) == (0, ["file"])
