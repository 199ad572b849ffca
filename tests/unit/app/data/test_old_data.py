"""Features that are empty for everybody are reported, online and in joins."""

from __future__ import annotations

from pathlib import Path

import pyarrow as pa
import pytest

import tondo.features as f
from tondo.app.data.service.old_data import stale_data_warnings
from tondo.features.durations import DAY
from tondo.features.offline.empty_features import empty_feature_remarks
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import Lake, source_table_spec
from tondo.features.offline.memory import MemoryLake

SOURCE = f.Source("sales", table="lake.sales", event_time="at", schema={"k": str, "at": "time"})
VIEW = f.FeatureView(
    "v",
    entity=f.Entity("customer", key="k"),
    source=SOURCE,
    ttl=f.days(60),
    features={
        "week": f.count().over(f.days(7)),
        "month": f.last(f.col("k")).over(f.days(30)),
        "ever": f.count(),
    },
)
LIBRARY = f.Library.from_definitions([VIEW])


@pytest.fixture
def lake() -> Lake:
    """Sales on the days 1 and 100."""
    lake, layout = MemoryLake(), source_table_spec(SOURCE)
    lake.create(layout)
    rows = [{"k": "a", "at": day * DAY} for day in (1, 100)]
    lake.append(SOURCE.table, pa.Table.from_pylist(rows, layout.schema))
    return lake


def test_windows_that_the_data_no_longer_reaches_are_named(lake: Lake) -> None:
    """From the moment at which the newest event leaves each; also if the cut leaves it out."""

    def remarks(day: int, cut: int | None = None) -> str:
        return " ".join(stale_data_warnings(LIBRARY, VIEW, lake, (cut or day) * DAY, day * DAY))

    assert remarks(107) == ""
    assert "is 8 days old (1970-04-11T00:00:00Z), so v:week is empty" in remarks(108)
    assert "v:week, v:month, v:ever are empty for every customer" in remarks(161)
    assert "100 days old" in remarks(101, cut=50)


def test_old_data_is_expected_in_a_replay(lake: Lake) -> None:
    """Its requests name their own time."""
    library = f.Library.from_definitions([f.FeatureService("s", [VIEW], clock="replay")])
    assert stale_data_warnings(library, VIEW, lake, 500 * DAY, 500 * DAY) == []


@pytest.mark.parametrize("suffix", ["parquet", "csv", "arrow"])
def test_a_join_reports_features_that_are_empty_in_every_row(
    lake: Lake, tmp_path: Path, suffix: str
) -> None:
    """Counts of zero and nulls alike; one row with a value is enough."""
    plan, out = f.resolve(LIBRARY, "v:*"), tmp_path / f"joined.{suffix}"

    def remarks(*days: int) -> str:
        times = pa.array([day * DAY for day in days], pa.timestamp("us", "UTC"))
        keys = pa.array(["a"] * len(days), pa.string())
        join_local(plan, lake, pa.table({"k": keys, "event_time": times}), out)
        return " ".join(empty_feature_remarks(plan, out))

    assert remarks(140, 101) == ""
    assert remarks(140, 150).startswith("v:week, v:month are empty in every row")
    assert remarks() == "The result has no rows."
