"""Compares external tables without times with what their rows say, as those change."""

import random
from dataclasses import replace

import duckdb
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.changing_tables import CHANGING_TABLES
from tests.support.features.outside_tables import plan
from tondo.features.definitions.facts import as_timeless_facts
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.external.opening import open_external
from tondo.features.offline.join import join_table
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.view_ids import view_id
from tondo.features.values.keys import key_bytes
from tondo.training import CanvasModel, RandomSplit, Spine
from tondo.training.rows.spine import filter_rows

NOW, KEYS = f.days(20_000), [*"abcde"]
SCHEMA = pa.schema({"id": pa.int64(), "k": pa.string(), "x": pa.float64()})


def view_of(at):
    source = f.Source("s", at=at, schema={"id": int, "k": str, "x": float})
    features = {"x": f.last(f.col("x"))}
    return f.FeatureView("v", entity=f.Entity("k", key="k"), source=source, features=features)


@pytest.mark.thorough
@pytest.mark.parametrize("kind", CHANGING_TABLES)
def test_joins_and_refreshes_follow_the_current_rows(kind, tmp_path):
    table, rng, rows = CHANGING_TABLES[kind](tmp_path, SCHEMA), random.Random(0), {}
    lake, store = MemoryLake(), MemoryStore()
    spine = pa.table({"k": KEYS, "event_time": pa.array([1] * 5, pa.timestamp("us", "UTC"))})
    for step in range(8):
        rows[step] = {"id": step, "k": rng.choice(KEYS[:4]), "x": rng.random()}
        table.append(pa.Table.from_pylist([rows[step]], SCHEMA))
        if step % 3 == 2:
            table.delete("id", rows.pop(rng.choice([*rows]))["id"])
        view = view_of(replace(table.at, change_column=None) if kind == "duckdb" else table.at)
        open_external(view.source).check()
        # Of the rows with one key, the one with the greatest values counts.
        expected = [{row["k"]: row["x"] for row in rows.values()}.get(key) for key in KEYS]
        assert join_table(plan(view), lake, spine)["v__x"].to_pylist() == expected
        fresh, keys = MemoryStore(), [(view_id(view), key_bytes([key])) for key in KEYS]
        tails = []
        for each in (store, fresh):
            materialize(view, lake, each, NOW + step, now=NOW + step)
            tails.append([cells.tail for cells in each.read(keys, NOW + step)])
        assert tails[0] == tails[1]
        assert [*map(bool, tails[0])] == [x is not None for x in expected]
    assert "unchecked" not in {each.code for each in stored_data_remarks([view], lake)}


def test_an_update_is_noticed_in_a_database_that_has_no_row_hash(tmp_path):
    with duckdb.connect(tmp_path / "db") as db:
        db.execute("CREATE TABLE t AS SELECT 1 AS id, 'a' AS k, 0.5::DOUBLE AS x")
    table = open_external(view_of(f.Query(f"duckdb://{tmp_path}/db", "t")).source, MemoryLake())
    table._row_hash = None
    snapshot = table.latest()
    assert not table.has_new_data(snapshot)
    with duckdb.connect(tmp_path / "db") as db:
        db.execute("UPDATE t SET x = 1")
    assert table.has_new_data(snapshot)


def test_a_change_column_needs_an_event_time():
    with pytest.raises(DefinitionError, match="Remove change_column="):
        view_of(f.Query("duckdb:///db", "t", change_column="id"))


def test_a_spine_without_times_cannot_read_features_that_change():
    facts = view_of(f.Delta("/customers"))
    orders = f.Source("o", table="lake.o", event_time="ts", schema={"k": str, "ts": "time"})
    counts = f.FeatureView("n", entity=facts.entity, source=orders, features={"n": f.count()})
    spine, split = Spine(facts.source, label="x"), RandomSplit(by="k")
    model = CanvasModel(family="p.m", service="fraud", spine=spine, split=split)
    rows = as_timeless_facts(pa.table({"id": [1], "k": ["a"], "x": [0.5]}))
    assert filter_rows(model, rows, [plan(facts)]) == rows
    with pytest.raises(BadInput, match="no time as of which to read view n"):
        filter_rows(model, rows, [plan(facts, counts)])
