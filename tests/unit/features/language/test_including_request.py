"""What ``including_request()`` asks of requests and spines, and what it refuses."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta

import pyarrow as pa
import pytest

import tondo.features as f
from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.plan import select_outputs
from tondo.features.definitions.serial import from_data, to_data
from tondo.features.offline.spine import spine_parts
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
def test_a_stream_without_ids_gets_a_warning(event_id, caplog):
    source = f.Source(
        "s", table="lake.s", stream="s", event_time="at", event_id=event_id, schema=SCHEMA
    )
    replace(VIEW, source=source).test(ROWS, NOW, request={"x": 1})
    assert ("counts an event twice" in caplog.text) == (event_id is None)
