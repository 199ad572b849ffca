"""Features that are empty for everybody are reported, online and in joins."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pyarrow as pa
import pytest

import tondo.features as f
from tondo.app.data.features.service.newest_events import NewestEvents
from tondo.app.data.features.service.old_data import stale_data_warnings
from tondo.features.durations import DAY
from tondo.features.offline.checks.empty_features import empty_feature_remarks
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import Lake, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.provenance import Version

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


def test_windows_that_the_data_no_longer_reaches_are_named(lake: Lake, tmp_path: Path) -> None:
    """From the moment at which the newest event leaves each; also if the cut leaves it out."""

    def remarks(day: int, cut: int | None = None) -> str:
        events, version = NewestEvents(tmp_path, lambda: lake), Version("v", 1, (cut or day) * DAY)
        return " ".join(map(str, stale_data_warnings(LIBRARY, VIEW, events, version, day * DAY)))

    assert remarks(107) == ""
    assert "is 8 days old (1970-04-11T00:00:00Z), so v:week is empty" in remarks(108)
    assert "v:week, v:month, v:ever are empty for every customer" in remarks(161)
    assert "100 days old" in remarks(101, cut=50)


def test_a_feature_that_includes_the_request_is_not_empty(lake: Lake, tmp_path: Path) -> None:
    week = f.count().over(f.days(7))
    view = replace(VIEW, features={"a": week, "b": week.including_request() + 1})
    events, version = NewestEvents(tmp_path, lambda: lake), Version("v", 1, 200 * DAY)
    (warning,) = stale_data_warnings(LIBRARY, view, events, version, 200 * DAY)
    assert "v:a is empty and v:b is left with only the request for every customer" in str(warning)


def test_old_data_is_expected_in_a_replay(lake: Lake, tmp_path: Path) -> None:
    """Its requests name their own time."""
    library = f.Library.from_definitions([f.FeatureService("s", [VIEW], clock="replay")])
    events, version = NewestEvents(tmp_path, lambda: lake), Version("v", 1, 500 * DAY)
    assert stale_data_warnings(library, VIEW, events, version, 500 * DAY) == []


def test_the_lake_is_opened_only_when_the_cached_time_cannot_decide(lake, tmp_path):
    """That is at first, when the data seems to have expired, and if the file is damaged."""
    opened_on = []

    def outdated(day):
        events = NewestEvents(tmp_path, lambda: opened_on.append(day) or lake)
        return events.outdated_features(VIEW, Version("v", 1, 101 * DAY), day * DAY)[0]

    assert [outdated(day) for day in (101, 107, 108, 140)] == [[], [], ["week"], ["week", "month"]]
    (tmp_path / "v.json").write_text("{")
    assert outdated(141) == ["week", "month"]
    assert opened_on == [101, 108, 141]


def test_a_stream_that_resumes_is_no_longer_reported(tmp_path):
    """Its new events are served without a new version."""
    source = f.Source(
        "sales", table="lake.sales", event_time="at", schema={"k": str, "at": "time"}, stream="s"
    )
    view, lake, layout = replace(VIEW, source=source), MemoryLake(), source_table_spec(source)
    lake.create(layout)
    events, version = NewestEvents(tmp_path, lambda: lake), Version("v", 1, 101 * DAY)
    for day, outdated in ((100, ["week"]), (109, [])):
        row = {"k": "a", "at": day * DAY, source.available_at: day * DAY}
        lake.append(source.table, pa.Table.from_pylist([row], layout.schema))
        assert events.outdated_features(view, version, 110 * DAY)[0] == outdated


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
        return " ".join(map(str, empty_feature_remarks(plan, out)))

    assert remarks(140, 101) == ""
    assert remarks(140, 150).startswith("v:week, v:month are empty in every row")
    assert remarks() == "The result has no rows."
