"""Checks the prepare.py of a drafted project."""

from __future__ import annotations

import runpy
from pathlib import Path

import pandas as pd
import pyarrow.parquet as pq


def check_prepare_script(project: Path) -> set[str]:
    """Compares the script's tables, if there is one, with those in data/; returns their names."""
    if not (project / "prepare.py").exists():
        return set()
    tables = runpy.run_path(str(project / "prepare.py"))["prepare"](project / "raw")
    for name, table in tables.items():
        stored = pq.read_table(project / "data" / f"{name}.parquet")
        assert table.schema == stored.schema
        pd.testing.assert_frame_equal(table.to_pandas(), stored.to_pandas(), rtol=1e-12)
    return set(tables)
