"""What the batch kernel holds in memory while it tells the values of an entity apart."""

from __future__ import annotations

import tracemalloc

import numpy as np
import pyarrow as pa
import pytest

from tondo.features import (
    Aggregation,
    Entity,
    FeatureView,
    Source,
    approx_distinct,
    col,
    distinct,
    histogram,
)
from tondo.features.batch import groups
from tondo.features.batch.kernel import AS_OF_COLUMN, PointInTimeFeatures, features_as_of
from tondo.features.definitions.plan import ViewPlan
from tondo.features.values.dtypes import to_arrow

EVENTS, ROWS, MOST_VALUES = 12_000, 1_500, 10_000
MEBI = 1 << 20
SOURCE = Source("s", table="lake.s", event_time="at", schema={"k": str, "x": float, "at": "time"})
X = col("x")


def asked(aggregation: Aggregation) -> tuple[PointInTimeFeatures, int]:
    """One entity of ever new values, asked at even distances; the most bytes that numpy held."""
    view = FeatureView("v", entity=Entity("k", key="k"), source=SOURCE, features={"a": aggregation})
    plan = ViewPlan.from_view("v", view, ("k",), ("a",))
    values = np.exp2(np.arange(EVENTS) / 16 - 300)  # each in a bucket of its own
    times = pa.array(np.arange(EVENTS), pa.int64()).cast(to_arrow("time"))
    events = pa.table({"k": ["a"] * EVENTS, "x": values, "at": times})
    moments = pa.array(np.arange(ROWS) * (EVENTS // ROWS), pa.int64()).cast(to_arrow("time"))
    spine = pa.table({"k": ["a"] * ROWS, AS_OF_COLUMN: moments})
    tracemalloc.start()
    try:
        return features_as_of(plan, events, spine), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


def test_distinct_values_are_counted_in_the_memory_of_events() -> None:
    """Nine million pairs of a value and a row would take half a gigabyte: none is ever made."""
    found, most = asked(distinct(X))
    before = np.arange(ROWS) * (EVENTS // ROWS)
    wanted = [count if count <= MOST_VALUES else None for count in before.tolist()]
    assert found.columns["a"].to_pylist() == wanted
    assert found.errors["a"].tolist() == [count is None for count in wanted]
    assert most < 16 * MEBI


def test_values_are_estimated_in_the_memory_of_events() -> None:
    """The registers of a row are not held for all rows at once either."""
    found, most = asked(approx_distinct(X))
    before = np.arange(ROWS) * (EVENTS // ROWS)
    assert np.allclose(found.columns["a"].to_numpy(), before, rtol=0.08)
    assert most < 16 * MEBI


def test_groups_are_expanded_for_some_rows_at_a_time(monkeypatch: pytest.MonkeyPatch) -> None:
    """What no count can replace is done in parts, which take the memory of one."""
    monkeypatch.setattr(groups, "_CELLS", 1 << 14)
    found, most = asked(histogram(X))
    assert len(found.columns["a"]) == ROWS
    assert most < 16 * MEBI
