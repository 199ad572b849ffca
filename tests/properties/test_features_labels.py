"""Labels that become known later, by three obvious loops; no event is both label and feature."""

from __future__ import annotations

import tempfile
from dataclasses import replace
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features import (
    Entity,
    FeatureView,
    Library,
    RequestView,
    Source,
    col,
    count,
    last,
    resolve,
)
from tondo.features.batch.view_test import events_table
from tondo.features.durations import DAY, MILLISECOND
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.offline.join import create_local_join
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.retrieval.labels import Label, label_plan, write_labeled_spine


def moments(first: int, last: int) -> st.SearchStrategy[int]:
    """Times on a grid, so that they often meet; a window of less would have no unit."""
    return st.integers(first, last).map(lambda number: number * MILLISECOND)


SOURCE = Source(
    "outcomes",
    table="lake.outcomes",
    event_time="at",
    available_at="known",
    lateness=3 * MILLISECOND,
    schema={"k": str, "id": str, "y": int, "at": "time", "known": "time"},
)
VIEW = FeatureView("seen", entity=Entity("k", key="k"), source=SOURCE, features={
    "n": count(), "last": last(col("y")),
})  # fmt: skip
PLAN = resolve(Library.from_definitions([VIEW]), "seen:*")
MICROS = pa.timestamp("us", tz="UTC")
KEYS = st.sampled_from(["p", "q", None])
EVENTS = st.lists(
    st.fixed_dictionaries(
        {
            "k": KEYS,
            "id": st.sampled_from(["i", "j", "l", None]),
            "y": st.one_of(st.none(), st.integers(0, 3)),
            "at": moments(-4, 12),
            "known": moments(-4, 14),
        }
    ),
    max_size=12,
)
ROWS = st.lists(
    st.fixed_dictionaries(
        {"k": KEYS, "id": st.sampled_from(["i", "j", None]), "t": moments(-3, 9)}
    ),
    min_size=1,
    max_size=6,
)


def labelled(
    events: list[dict[str, Any]], rows: list[dict[str, Any]], label: Label, **options: Any
) -> list[dict[str, Any]]:
    """The rows with features and label, through files."""
    lake = MemoryLake()
    spine = pa.table({n: pa.array([r[n] for r in rows], pa.string()) for n in ("k", "id")})
    spine = spine.append_column("t", pa.array([row["t"] for row in rows], MICROS))
    lake.create(source_table_spec(SOURCE))
    lake.append("lake.outcomes", events_table(SOURCE, events))
    with tempfile.TemporaryDirectory() as folder:
        with_label, out = Path(folder) / "labelled.parquet", Path(folder) / "out.parquet"
        join = create_local_join(lake)
        write_labeled_spine(PLAN, label, spine, with_label, join, time_column="t", **options)
        options.pop("drop", None)
        join(PLAN, with_label, out, time_column="t", **options)
        assert {path.name for path in Path(folder).iterdir()} == {"labelled.parquet", "out.parquet"}
        found: list[dict[str, Any]] = pq.read_table(out).to_pylist()
    return found


def first_after(events: list[dict[str, Any]], row: dict[str, Any], horizon: int, more: int) -> Any:
    """The first outcome from the row's time on that became known in time."""
    best = None
    for event in events:
        same = event["k"] == row["k"] is not None and event["y"] is not None
        happened = row["t"] + more <= event["at"] < row["t"] + horizon + more
        if same and happened and event["known"] < row["t"] + horizon + more:
            order = (event["at"], event["known"], event["y"])
            best = order if best is None else min(best, order)
    return None if best is None else best[2]


@given(events=EVENTS, rows=ROWS, horizon=moments(2, 9), inclusive=st.booleans())
def test_a_label_is_the_first_outcome_known_in_time(
    events: list[dict[str, Any]], rows: list[dict[str, Any]], horizon: int, inclusive: bool
) -> None:
    """From the row's time on, known before its horizon ends; else null, or the row is dropped."""
    label = Label(SOURCE, "y", horizon, ("k",))
    expected = [first_after(events, row, horizon, int(inclusive)) for row in rows]
    found = labelled(events, rows, label, inclusive=inclusive)
    assert [row["label"] for row in found] == expected
    kept = labelled(events, rows, label, inclusive=inclusive, drop=True)
    assert kept == [row for row in found if row["label"] is not None]


@given(events=EVENTS, rows=ROWS, horizon=moments(2, 9))
def test_a_request_s_label_is_the_newest_known_in_time(
    events: list[dict[str, Any]], rows: list[dict[str, Any]], horizon: int
) -> None:
    """By the request's id, whenever it happened: a correction within the horizon counts."""
    label = Label(SOURCE, "y", horizon, ("id",), is_id=True)
    expected = []
    for row in rows:
        known = [
            (event["at"], event["known"], event["y"])
            for event in events
            if event["id"] == row["id"] is not None
            and event["y"] is not None
            and max(event["at"], event["known"]) < row["t"] + horizon
        ]
        expected.append(max(known)[2] if known else None)
    assert [row["label"] for row in labelled(events, rows, label)] == expected


@given(events=EVENTS, rows=ROWS, inclusive=st.booleans())
def test_no_event_is_both_label_and_feature(
    events: list[dict[str, Any]], rows: list[dict[str, Any]], inclusive: bool
) -> None:
    """With each event a value of its own, what a row's label says no feature of it has seen."""
    told = [{**event, "y": i} for i, event in enumerate(events)]
    for row in labelled(
        told, rows, Label(SOURCE, "y", 9 * MILLISECOND, ("k",)), inclusive=inclusive
    ):
        assert row["label"] is None or row["label"] != row["seen__last"]


def test_a_feature_cannot_read_the_label() -> None:
    """A request field of the label's name would be given the label: that is refused."""
    leaking = RequestView("leak", request={"label": int}, features={"twice": col("label") * 2})
    plan = resolve(Library.from_definitions([VIEW, leaking]), "seen:n,leak:twice")
    label = Label(SOURCE, "y", 9 * MILLISECOND, ("k",))
    with pytest.raises(BadInput, match="would leak"):
        write_labeled_spine(
            plan,
            label,
            "rows.csv",
            Path("out.parquet"),
            create_local_join(MemoryLake()),
            time_column="t",
        )


def test_outcomes_that_are_kept_for_a_while_are_labels() -> None:
    """Found by id, as served predictions find theirs, or by key within what is kept."""
    source = replace(SOURCE, keep=9 * DAY)
    for label in (Label(source, "y", DAY, ("id",), is_id=True), Label(source, "y", DAY, ("k",))):
        assert [output.column for output in label_plan(label).outputs] == ["label"]
    with pytest.raises(DefinitionError, match="requires more history"):
        label_plan(Label(source, "y", 10 * DAY, ("k",)))
