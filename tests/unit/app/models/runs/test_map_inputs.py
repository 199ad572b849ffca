"""Models with maps and computed lists as inputs."""

from __future__ import annotations

from collections import Counter

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

import tondo as python_api
import tondo.features as f
from tests.support.app import explaining
from tests.support.app.direct_erasure import erase, parse_subject
from tests.support.training.learnable_flights import START, flights_model
from tests.unit.conftest import create_table, times
from tondo.app.data.features.service.online import materialize
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.quality.service.drift import check_drift
from tondo.features.durations import DAY, MINUTE
from tondo.features.testing import ManualClock
from tondo.features.values.dtypes import to_arrow
from tondo.serving.models.desired import DesiredModel
from tondo.serving.models.loader import ReplicaLoader
from tondo.serving.monitoring.input_counts import select_monitored_columns
from tondo.training.checks.tensor_layout import layout_remarks
from tondo.training.package import load_package
from tondo.training.package.columns import compile_rows, compile_table, matrix_columns
from tondo.training.package.map_inputs import client_input_names
from tondo.training.package.own_code.values import compile_value_rows, compile_value_table

pytestmark = pytest.mark.usefixtures("no_plots")
X = f.col("x")


def plan_of(**features):
    schema = {"card": str, "shop": str, "x": float, "at": "time"}
    source = f.Source("s", table="lake.s", event_time="at", schema=schema)
    view = f.FeatureView("v", entity=f.Entity("card", "card"), source=source, features=features)
    return f.resolve(f.Library.from_definitions([view]), "v:*")


def table_of(plan, rows):
    schema = pa.schema({output.column: to_arrow(output.dtype) for output in plan.outputs})
    return pa.Table.from_pylist([dict(zip(schema.names, row, strict=True)) for row in rows], schema)


PLAN = plan_of(n=f.count(), visits=f.count().by("shop"), spent=f.sum(X).by("shop"))
KEYS = st.sampled_from(["", "a", "b", "é[0]", "7"])
MAP_ROWS = st.lists(
    st.tuples(
        st.just(1),
        st.none() | st.dictionaries(KEYS, st.integers(1, 2**40)),
        st.none() | st.dictionaries(KEYS, st.floats(width=32, allow_infinity=False)),
    ),
    min_size=1,
    max_size=8,
)


@given(MAP_ROWS, MAP_ROWS, st.integers(1, 4))
def test_the_frequent_keys_of_the_training_rows_become_inputs(train, rows, limit):
    table = table_of(PLAN, train + rows)
    columns = matrix_columns(PLAN, None, table, table[: len(train)], map_keys=limit)
    expected = [[1] for _ in rows]
    for index, default in ((1, 0), (2, None)):
        counts = Counter(sorted(key for row in train for key in row[index] or ()))
        keys = [key for key, count in counts.most_common(limit) if count > 1]
        for inputs, row in zip(expected, rows, strict=True):
            inputs += [None if row[index] is None else row[index].get(key, default) for key in keys]
    batch = compile_table(PLAN, columns)(table[len(train) :])
    np.testing.assert_array_equal(batch, np.array(expected, float).astype(np.float32))
    np.testing.assert_array_equal(compile_rows(PLAN, columns)(rows), batch, strict=True)
    for_own_code = compile_value_table(PLAN, columns)(table[len(train) :])
    assert repr(compile_value_rows(PLAN, columns)(rows).tolist()) == repr(for_own_code.tolist())


def test_a_map_is_read_only_on_request():
    old, new = (table_of(PLAN, [(1, {key: 1}, None)] * 2) for key in "ab")
    assert client_input_names(matrix_columns(PLAN, None, old)) == ("v__n",)
    declared = {"shops": f.ref("v:visits")}
    old_columns, new_columns = (matrix_columns(PLAN, declared, rows) for rows in (old, new))
    assert client_input_names(old_columns) == ("shops[a]",)
    assert list(layout_remarks(old_columns, new_columns, "positional"))
    with pytest.raises(f.DefinitionError, match="gather"):
        matrix_columns(PLAN, declared)  # as for an imported model
    with pytest.raises(f.DefinitionError, match="map_keys"):
        flights_model(map_keys=1_001)


@pytest.mark.parametrize(
    ("feature", "length"),
    [
        (f.last(X, k=4, distinct=True), 4),
        (f.last(X, k=4).sort(), 4),
        (f.concat_list(f.last(X, k=4)[1:3], f.first(X, k=3)), 5),
        (f.concat_list(f.min(X), f.max(X), 0.0), 3),
        (f.sum(X).by("shop").values().tail(5), 5),
        (f.sum(X).by("shop").values(), 2),
    ],
)
def test_a_computed_list_has_room_for_its_longest_value(feature, length):
    plan = plan_of(items=feature)
    table = table_of(plan, [([1.0, 2.0],)])
    assert matrix_columns(plan, None, table)[0].length == length
    columns = matrix_columns(plan, {"back": f.ref("v:items").reverse()}, table)
    expected = [[2.0, 1.0, *[np.nan] * (length - 2)]]
    np.testing.assert_array_equal(compile_table(plan, columns)(table), expected)
    np.testing.assert_array_equal(compile_rows(plan, columns)([([1.0, 2.0],)]), expected)


ROWS = 2_000
NOW = START + ROWS * MINUTE
DEFINITIONS = """
import tondo.features as f

payments = f.Source("payments", table="lake.payments", event_time="paid_at")
paid = f.FeatureView("paid", entity=f.Entity("payee", key="payee"), source=payments,
    features={"n": f.count()})
spending = f.FeatureView("spending", entity=f.Entity("card", key="card"), source=payments,
    features={"payees": f.count().over(f.minutes(12)).by("payee")})
fraud = f.FeatureService("fraud", [spending])
"""
MODEL = """
from tondo.training.canvas import Spine
from tests.support.training.learnable_flights import flights_model

SPINE = Spine("lake.asked", time="asked_at", label="fraud")
MODEL = flights_model(family="shop.fraud", service="fraud", spine=SPINE, rounds=10)
"""
MONITOR = """
apiVersion: tondo/v1
kind: Monitor
metadata: {name: watch}
spec: {family: shop.fraud, columns: ["spending:payees"], min_rows: 100, segment: card}
"""


@pytest.mark.thorough
def test_a_map_is_an_input_from_training_to_erasure(shop, tmp_path):
    (shop / "definitions.py").write_text(DEFINITIONS)
    (shop / "models" / "fraud" / "model.py").write_text(MODEL)
    (shop / "monitor.yaml").write_text(MONITOR)
    minutes = np.arange(ROWS)
    payees = np.random.default_rng(0).choice(["ann", "bob", "carol"], ROWS, p=[0.6, 0.25, 0.15])
    payees[(payees == "carol") & (minutes > 1_300)] = "dan"  # after the training period
    cards = [f"c{minute % 5}" for minute in minutes]
    fraud = ["bob" in payees[minute::-5][:3] for minute in minutes]
    platform, store = Platform(load_settings(None), ManualClock(NOW + DAY)), python_api.open()
    payments = {"card": cards, "payee": payees, "paid_at": times(START + MINUTE * minutes)}
    asked = {"card": cards, "fraud": fraud, "asked_at": times(START + MINUTE * (minutes + 1))}
    create_table(platform.lake(), "lake.payments", pa.table(payments))
    create_table(platform.lake(), "lake.asked", pa.table(asked))
    store.apply(shop)
    store.train("shop.fraud", local=True, map_keys=8)
    store.promote("shop.fraud:1")
    version = store.model("shop.fraud")
    assert version["primary"] > 0.99
    assert store.rebuild("shop.fraud:1")["digest"] == version["digest"]
    package = load_package(platform.artifacts().path(version["digest"]), version["digest"])
    assert package.manifest.data()["format"] == 4

    rows = [{"card": f"c{number % 6}"} for number in range(120)]
    spine = pa.Table.from_pylist(rows).append_column("event_time", times([NOW] * len(rows)))
    expected = store.predict_rows("shop.fraud", spine)["prediction"].to_pylist()
    materialize(platform, platform.library().view("spending"), NOW, lambda *_: None)
    reads = platform.online()
    loader = ReplicaLoader(reads, reads, platform.clock, cache_us=0, shared_us=0)
    online = loader.model(DesiredModel("fraud", 1, str(package.path), package.digest))
    assert online.score(rows, NOW).predictions == expected
    assert online.score(rows[:1], NOW).predictions == pytest.approx(expected[:1])
    assert online.columns == tuple(f"spending__payees[{key}]" for key in ("ann", "bob", "carol"))

    drift = check_drift(platform, "watch", (NOW - 380 * MINUTE, NOW), lambda *_: None)
    assert "spending__payees[2]" in drift.evidence.drifted
    manifest = package.manifest
    monitored = select_monitored_columns(manifest.columns, package.baseline(), manifest.answer)
    assert "spending__payees[2]" in monitored.edges
    explaining.served(package)
    (contribution,) = store.explain("r0")["contributions"]
    assert contribution["feature"] == "spending:payees"
    assert sum(contribution["value"].values()) == 3

    store.export_model("shop.fraud:1", tmp_path / "model.tondo")
    assert store.import_model("shop.fraud", tmp_path / "model.tondo")["digest"] == package.digest

    assert "carol" not in str(package.samples().to_pylist())
    subject = parse_subject(platform.library(), "payee", {"payee": "carol"})
    report = erase(platform, platform.library(), subject, lambda *_: None)
    assert "model package shop.fraud:1 contains the key" in str(report)
    files = (path for path in platform.home.root.rglob("*") if path.is_file())
    assert {path.name for path in files if b"carol" in path.read_bytes()} == {"manifest.json"}
