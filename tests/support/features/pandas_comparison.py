"""Computes features of data frames by a join and online, and compares them with expected values."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from datetime import datetime
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features import ServicePlan, Source
from tondo.features.batch.view_test import events_table
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.testing import ManualClock

Columns = dict[str, list[Any]]


def to_plain(value: Any, *, nan: float | None = None) -> Any:
    """Converts a value to the types that are served. By default, NaN means null, as in pandas."""
    if isinstance(value, dict):
        return {str(key): to_plain(item, nan=nan) for key, item in value.items()}
    if isinstance(value, list | np.ndarray):
        return [to_plain(item, nan=nan) for item in value]
    if pd.isna(value):
        return nan if isinstance(value, float) else None
    if isinstance(value, datetime):
        return pd.Timestamp(value).value // 1_000
    return value.item() if isinstance(value, np.generic) else value


def create_lake(frames: Mapping[Source, pd.DataFrame]) -> MemoryLake:
    """Returns a lake with each source's rows in random order."""
    lake = MemoryLake()
    for source, frame in frames.items():
        rows = to_plain(frame.sample(frac=1, random_state=0).to_dict("records"))
        lake.create(source_table_spec(source))
        lake.append(source.table, events_table(source, rows))
    return lake


def join(plan: ServicePlan, lake: MemoryLake, spine: pd.DataFrame, folder: Path) -> Columns:
    """Returns the values of a point-in-time join at the spine's ``time``, by feature reference."""
    rows = pa.Table.from_pandas(spine, preserve_index=False)
    join_local(plan, lake, rows, folder / "joined.parquet", time_column="time")
    columns = pq.read_table(folder / "joined.parquet").to_pydict(maps_as_pydicts="strict")
    return {output.ref: to_plain(columns[output.column], nan=math.nan) for output in plan.outputs}


def read_online(plan: ServicePlan, lake: MemoryLake, spine: pd.DataFrame) -> Columns:
    """Materializes at each time of a sorted spine, and returns what its rows are served."""
    store, columns = MemoryStore(), {output.ref: [] for output in plan.outputs}
    for time, requests in spine.groupby("time"):
        now = to_plain(time)
        for view in {part.view.name: part.view for part in plan.views}.values():
            materialize(view, lake, store, now, now=now)
        reader = FeatureReader(plan, store, cache_us=0, clock=ManualClock(now))
        rows = to_plain(
            requests[[*{**plan.key_columns, **plan.request_columns}]].to_dict("records")
        )
        for served in reader.read(rows, [now] * len(rows)):
            for ref, value, state in zip(columns, served.values, served.states, strict=True):
                assert state != "error", ref
                columns[ref].append(value)
    return columns


def assert_matches(
    joined: Sequence[Any], served: Sequence[Any], expected: Sequence[Any], tolerance: float = 1e-9
) -> None:
    """Asserts that both engines agree exactly, and with expected values that are not trivial."""
    expected = to_plain([*expected])
    variety = {repr(value) for value in expected if value is not None}
    assert len(variety) > 1, f"the data is too uniform to prove anything: {variety}"
    for row, (offline, online, value) in enumerate(zip(joined, served, expected, strict=True)):
        assert _is_close(offline, value, tolerance), f"row {row}: joined {offline}, not {value}"
        assert online == offline, f"row {row}: served {online}, but joined {offline}"


def _is_close(actual: Any, expected: Any, tolerance: float) -> bool:
    if isinstance(actual, list) and isinstance(expected, list):
        actual, expected = dict(enumerate(actual)), dict(enumerate(expected))
    if isinstance(actual, dict) and isinstance(expected, dict):
        return actual.keys() == expected.keys() and all(
            _is_close(actual[key], expected[key], tolerance) for key in actual
        )
    if isinstance(actual, float) and expected is not None:
        return math.isclose(actual, expected, rel_tol=tolerance, abs_tol=1e-9)
    return bool(actual == expected)
