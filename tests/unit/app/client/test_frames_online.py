"""A frame gives the same online values as its rows, one at a time."""

from datetime import UTC, datetime, timedelta
from random import Random

import pandas as pd
import polars as pl
import pyarrow as pa
import pytest

import tondo
import tondo.features as f
from tondo.app.catalog.specs import PartSpec
from tondo.app.client import frame_requests
from tondo.app.client.frame_requests import FrameReader, split_rows
from tondo.app.errors import BadInput
from tondo.app.serving.deployments.service.inputs import _chain_inputs

NOW = datetime.now(UTC)


@pytest.fixture(scope="module")
def store(tmp_path_factory):
    random, store = Random(0), tondo.open(tmp_path_factory.mktemp("home"), project="p")
    schema = {"id": int, "at": datetime, "x": float}
    source = f.Source("events", table="lake.events", event_time="at", schema=schema)
    features = {"total": f.sum(f.col("x")).over(f.days(30))}
    view = f.FeatureView(
        "v", entity=f.Entity("user", key="id", type=int), source=source, features=features
    )
    request = f.RequestView("r", request={"n": float}, features={"twice": f.col("n") * 2})
    store.apply(f.FeatureService("svc", [view, request]))
    rows = [
        {"id": random.randrange(8), "at": NOW - timedelta(hours=n + 1), "x": random.random()}
        for n in range(200)
    ]
    store.ingest("events", rows)
    store.materialize("v")
    return store


@pytest.mark.parametrize("at", [None, NOW - timedelta(days=3)])
@pytest.mark.parametrize("to_frame", [pd.DataFrame, pl.DataFrame, pa.Table.from_pylist])
def test_get_of_a_frame_equals_get_of_each_row(store, monkeypatch, to_frame, at):
    monkeypatch.setattr(frame_requests, "_BATCH_ROWS", 5)
    random = Random(1)
    rows = [
        {"note": "unused", "id": random.choice([*range(10), None]), "n": random.random()}
        for _ in range(12)
    ]
    results = store.get("svc", to_frame(rows), at=at)["rows"]
    expected = [store.get("svc", {"id": r["id"]}, request={"n": r["n"]}, at=at) for r in rows]
    assert len({each["values"]["v__total"] for each in results}) > 3
    for key in ("values", "states"):
        assert [each[key] for each in results] == [each[key] for each in expected]


def test_a_frame_of_any_length_has_rows(store):
    alone = store.get("svc", {"id": 1}, request={"n": 2.0})["values"]
    one = store.get("svc", pd.DataFrame({"id": [1]}), request={"n": 2.0})
    assert one["values"] == one["rows"][0]["values"] == alone
    assert store.get("svc", pd.DataFrame({"id": []}))["rows"] == []
    varied = store.get("svc", {"id": 1}, request=pd.DataFrame({"n": [2.0, 3.0]}))["rows"]
    assert [each["values"] for each in varied] == [alone, {**alone, "r__twice": 6.0}]


def test_a_stream_of_batches_is_read_once(store):
    table = pa.table({"id": [1, 2], "n": [1.0, 2.0]})
    streamed, whole = (store.get("svc", each)["rows"] for each in (table.to_reader(), table))
    assert (len(streamed), streamed) == (2, whole)


def test_rows_of_the_past_are_marked_as_stale(store):
    frame = pd.DataFrame({"id": [1, 2], "n": 1.0, "event_time": NOW - timedelta(days=2)})
    for row in store.get("svc", frame)["rows"]:
        assert row["degradation"]["features"]["v__total"] == "stale"
        assert "use store.join" in row["degradation"]["reason"]
    current = store.get("svc", frame.assign(event_time=datetime.now(UTC)))["rows"]
    assert not any("degradation" in row for row in current)


def test_mistakes_in_a_frame_are_named(store):
    with pytest.warns(UserWarning, match="key id is missing"):
        store.get("svc", pd.DataFrame({"n": [1.0, 2.0]}))
    for frame in ({"user": [1, 2], "n": 1.0}, {"id": [1, 2], "m": 1.0}):
        with pytest.raises(BadInput, match="the table has no column"):
            store.get("svc", pd.DataFrame(frame))
    with pytest.raises(BadInput, match="'many'"):
        store.get("svc", pd.DataFrame({"id": [1, 2], "n": ["1.5", "many"]}))


def test_long_rows_are_sent_in_smaller_parts():
    rows = [{"request": {"text": f"{n:050000}"}} for n in range(300)]
    parts = [*split_rows(rows)]
    assert [row for part in parts for row in part] == rows
    assert max(map(len, parts)) * 50_000 < 3 * 1024 * 1024


def test_a_chain_reads_what_its_parts_and_conditions_need():
    def inputs(entities, request):
        unused = {"optional": [], "isForecast": False, "forecastGrid": None, "storedFeatures": []}
        return {"entities": entities, "request": request, **unused}

    second = PartSpec(name="b", model="b", reads={"risk": "a"}, when={"vip": ["yes"], "a": [0, 1]})
    own = [inputs({"id": "int"}, {"n": "float"}), inputs({"shop": "str"}, {"risk": "float"})]
    reader = FrameReader(_chain_inputs([PartSpec(name="a", model="a"), second], own))
    frame = pd.DataFrame({"id": [1.0], "n": [2], "vip": [True], "risk": [0.5]})
    assert reader.rows(frame, None) == [{"entities": {"id": 1}, "request": {"vip": True, "n": 2.0}}]
    with pytest.raises(BadInput, match="no column 'vip'"):
        reader.rows(frame.drop(columns="vip"), None)
