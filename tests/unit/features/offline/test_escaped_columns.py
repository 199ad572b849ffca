"""Columns whose names Iceberg escapes in its files are read like any other."""

from __future__ import annotations

from pathlib import Path

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tondo.features import Entity, FeatureView, Library, Source, col, last, resolve
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import source_table_spec

TIME = pa.timestamp("us", "UTC")


@pytest.mark.parametrize("is_staged", [False, True])
def test_joins_read_columns_with_special_characters(tmp_path: Path, is_staged: bool) -> None:
    """An escaped column must not be mistaken for one that was added later, which is null."""
    values = {"cart.total": [1.0], "½ größe (€)": [2.0], "3d": [3.0]}
    schema = {"k": int, "t": "time", **dict.fromkeys(values, float)}
    old = Source("s", table="lake.s", event_time="t", schema=schema)
    new = Source("s", table="lake.s", event_time="t", schema={**schema, "cart.tax": float})
    lake, out = IcebergLake(tmp_path / "lake"), tmp_path / "out.parquet"
    lake.create(source_table_spec(old))
    lake.append(old.table, pa.table({"k": [1], "t": pa.array([1], TIME), **values}))
    lake.create(source_table_spec(new))
    features = {f"x{i}": last(col(name)) for i, name in enumerate([*values, "cart.tax"])}
    view = FeatureView("v", entity=Entity("k", key="k", type=int), source=new, features=features)
    plan = resolve(Library.from_definitions([view]), "v:*")
    spine = pa.table({"k": [1], "t": pa.array([5], TIME)})
    join_local(plan, lake, spine, out, time_column="t", always_staged=is_staged)
    (row,) = pq.read_table(out).to_pylist()
    assert [row[f"v__{name}"] for name in features] == [1.0, 2.0, 3.0, None]
