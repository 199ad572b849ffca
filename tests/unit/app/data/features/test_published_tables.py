"""``tondo lake publish``."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pyarrow as pa
import pytest
from pyiceberg.catalog import load_catalog

from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import TableSpec

SPEC = TableSpec("lake.landings", pa.schema([("carrier", pa.string())]))


def test_tables_are_published(
    tondo: Any, tondo_home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Their names get the configured prefix. A misspelled catalog is answered with a suggestion."""
    settings = {"uri": f"sqlite:///{tmp_path}/company.db", "warehouse": str(tmp_path)}
    for name, value in settings.items():
        monkeypatch.setenv(f"PYICEBERG_CATALOG__PROD__{name.upper()}", value)
    lake = IcebergLake(tondo_home / "lake")
    lake.create(SPEC)
    lake.append(SPEC.name, pa.table({"carrier": ["AA", "DL"]}))
    assert "lake.catalog" in tondo("lake", "publish").err
    monkeypatch.setenv("TONDO_LAKE_CATALOG", "prd")
    said = tondo("lake", "publish")
    assert (said.code, "Did you mean prod?" in said.err) == (1, True), said
    monkeypatch.setenv("TONDO_LAKE_CATALOG", "prod")
    monkeypatch.setenv("TONDO_LAKE_CATALOG_PREFIX", "staging_")
    (row,) = tondo("lake", "publish", "-o", "json").data
    assert (row["name"], row["problem"]) == ("staging_lake.landings", "")
    assert load_catalog("prod", **settings).load_table(row["name"]).scan().count() == 2
    assert tondo("lake", "publish").out == "The catalog is up to date.\n"
