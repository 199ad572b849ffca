"""Tests the required fields and unsupported combinations of ``including_request()``."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.plan import select_outputs
from tondo.features.definitions.serial import to_data
from tondo.features.offline.joining import staged_join
from tondo.features.offline.joining.join_work import JoinJob
from tondo.features.offline.joining.spine import spine_parts
from tondo.features.offline.tables.event_files import EventFile, EventFiles
from tondo.serving.inputs.body import Request, Row
from tondo.serving.inputs.plan import request_shape

X = f.col("x")
NOW = datetime(2025, 1, 10, tzinfo=UTC)
SCHEMA = {"id": str, "k": str, "x": float, "at": "time"}
SOURCE = f.Source("s", table="lake.s", event_time="at", event_id="id", schema=SCHEMA)
ROWS = [{"id": f"0{x}", "k": "a", "x": float(x), "at": NOW - timedelta(days=x)} for x in (2, 1)]


def view(**features):
    return f.FeatureView("v", entity=f.Entity("k", key="k"), source=SOURCE, features=features)


VIEW = view(total=f.sum(X).including_request(), count=f.count())
PLAN = f.resolve(f.Library(), f.FeatureService("service", [VIEW]))


def test_view_test_takes_a_request():
    assert VIEW.test(ROWS, NOW, request={"x": 10}) == {"total": 13.0, "count": 2}
    assert VIEW.test(ROWS, NOW, request=ROWS[0])["total"] == 3.0
    with pytest.raises(f.BadInput, match="Pass request="):
        VIEW.test(ROWS, NOW)


@pytest.mark.parametrize("inclusive", [False, True])
@pytest.mark.parametrize("dropped_columns", [[], ["id"]])
def test_each_event_counts_once_for_itself(inclusive, dropped_columns):
    events = pa.Table.from_pylist(ROWS)
    spine = events.drop_columns(dropped_columns)
    joined = join_in_memory(PLAN, {"s": events}, spine, "at", inclusive)
    assert joined["v__total"].to_pylist() == [2.0, 3.0]


@pytest.mark.parametrize(("header", "cell", "total"), [(",id", ",01", 3.0), ("", "", 4.0)])
def test_the_id_in_a_spine_file_is_optional(tmp_path, header, cell, total):
    (tmp_path / "spine.csv").write_text(f"k,x,at{header}\na,1,{NOW.isoformat()}{cell}\n")
    (spine,) = spine_parts(tmp_path / "spine.csv", PLAN, "at")
    joined = join_in_memory(PLAN, {"s": pa.Table.from_pylist(ROWS)}, spine, "at")
    assert joined["v__total"].to_pylist() == [total]
    assert ("id" in joined.column_names) == bool(header)


@pytest.mark.parametrize("plan", [PLAN, select_outputs(PLAN, ["v__count"])])
def test_a_request_needs_the_inputs_and_may_have_the_id(plan):
    shape = request_shape(from_data(to_data(plan)))

    def read(**fields):
        return shape.rows(Request((Row({"k": "a"}, fields),), None))[0]

    assert read(x=1.0) == {"k": "a", "x": 1.0, "id": None}
    assert read(x=1.0, id="7")["id"] == "7"
    with pytest.raises(f.BadInput, match="'x'"):
        read(id="7")
    with pytest.raises(f.BadInput, match="'idd'"):
        read(x=1.0, idd="7")


@pytest.mark.parametrize(
    ("feature", "message"),
    [
        (f.count().over(f.days(1), ending=f.days(1)), "ending="),
        (f.sum(f.previous(X, by="id")), "by="),
    ],
)
def test_impossible_combinations_are_refused(feature, message):
    with pytest.raises(f.DefinitionError, match=message):
        view(a=feature.including_request())


@pytest.mark.parametrize("event_id", [None, "id"])
def test_a_stream_without_ids_gets_a_warning(event_id, reported):
    source = f.Source(
        "s", table="lake.s", stream="s", event_time="at", event_id=event_id, schema=SCHEMA
    )
    replace(VIEW, source=source).test(ROWS, NOW, request={"x": 1})
    assert ("cannot tell a request from" in "\n".join(map(str, reported))) == (event_id is None)


def test_including_request_applies_to_each_aggregation_of_an_expression():
    mean = (f.sum(X) / f.count()).including_request()
    assert view(mean=mean).test(ROWS, NOW, request={"x": 9}) == {"mean": 4.0}
    with pytest.raises(f.DefinitionError, match="requires an aggregation"):
        X.including_request()


def test_a_row_without_an_id_is_matched_on_the_columns_of_the_whole_view():
    counts = view(all=f.count().including_request(), xs=f.count(X).including_request())
    counts = replace(counts, source=replace(SOURCE, event_id=None))
    plan = f.resolve(f.Library(), f.FeatureService("service", [counts]))
    narrow_plan = select_outputs(plan, ["v__all"])  # like a task that was split by feature
    events = {"s": pa.Table.from_pylist(ROWS).select(narrow_plan.views[0].source_columns)}
    spine = pa.Table.from_pylist([ROWS[1], ROWS[1] | {"x": 60.0}])

    def join(plan, spine):
        return join_in_memory(plan, events, spine, "at", True).to_pydict()

    assert join(plan, spine)["v__all"] == join(plan, spine)["v__xs"] == [2, 3]
    assert join(narrow_plan, spine)["v__all"] == [2, 3]
    assert join(narrow_plan, spine.drop_columns("x"))["v__all"] == [2, 2]


def test_a_lag_does_not_shift_the_clock_of_decay():
    total = f.decayed_sum(X, f.days(1))
    decayed = view(
        total=total,
        by_key=total.by("k").get("a"),
        own=total.including_request(),
        mean=f.decayed_mean(X, f.days(1)).including_request(),
    )
    plan = f.resolve(f.Library(), f.FeatureService("service", [decayed], lag=f.hours(36)))
    spine = pa.table({"k": ["a"], "x": [7.0], "at": [NOW]})
    (row,) = join_in_memory(plan, {"s": pa.Table.from_pylist(ROWS)}, spine, "at").to_pylist()
    assert [row[f"v__{name}"] for name in ("total", "by_key", "own", "mean")] == [0.5, 0.5, 7.5, 6]


def test_split_tasks_match_a_row_with_the_same_event(tmp_path, monkeypatch):
    monkeypatch.setattr(staged_join, "TASK_ROWS", 2)
    counts = view(all=f.count().including_request(), xs=f.count(X).including_request())
    counts = replace(counts, source=replace(SOURCE, event_id=None))
    plan = f.resolve(f.Library(), f.FeatureService("service", [counts]))
    pq.write_table(pa.Table.from_pylist(ROWS * 4), path := f"{tmp_path}/events.parquet")
    spine, out = pa.Table.from_pylist([ROWS[1], ROWS[1] | {"x": 60.0}]), tmp_path / "out.parquet"
    job, files = JoinJob(plan, "at", True, tmp_path, 2), {"s": EventFiles((EventFile(path, 8),))}
    staged_join.staged_join(job, spine, files, out, staged_join.run_sequentially)
    joined = pq.read_table(out).to_pydict()
    assert joined["v__all"] == joined["v__xs"] == [8, 9]
