"""``last_events`` gives aligned lists, in every engine, and explains its mistakes."""

from __future__ import annotations

import random
from itertools import permutations
from typing import Any

import pytest

import tondo.features as f
from tests.support.features.history import plain, same
from tests.support.features.oracle import answer
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY, HOUR
from tondo.features.language.expressions import Col
from tondo.features.language.feature_text import format_feature
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.reader import FeatureReader
from tondo.features.testing import ManualClock
from tondo.training.package.output_definitions import OutputDefinitions

SCHEMA = {"k": str, "dest": str, "gain": float, "n": int, "tags": list[str], "at": "time"}
SOURCE = f.Source("s", table="lake.s", event_time="at", schema=SCHEMA)
RECENT = f.last_events(["dest", "gain"], k=3)
GAIN, AT = f.col("gain"), f.col("at")
NOW = 20_000 * DAY


def view_of(**features: Any) -> f.FeatureView:
    return f.FeatureView("v", entity=f.Entity("k", key="k"), source=SOURCE, features=features)


def plan_of(*views: Any) -> f.ServicePlan:
    return f.resolve(f.Library(), f.FeatureService("svc", views))


def flight(hours_ago: int, dest: str | None, gain: float | None, n: int = 0) -> dict[str, Any]:
    at = NOW - hours_ago * HOUR
    return {"k": "a", "dest": dest, "gain": gain, "n": n, "tags": None, "at": at}


def test_nulls_keep_their_places() -> None:
    rows = [flight(4, "JFK", 9.0), flight(3, None, None), flight(2, "SFO", None)]
    view = view_of(recent=RECENT, mean=f.ref("recent_gain").mean(), second=RECENT["dest"][1])
    assert view.test([*rows, flight(1, "LAX", 3.0)], NOW) == {
        "recent_dest": ["LAX", "SFO", None],
        "recent_gain": [3.0, None, None],
        "mean": 3.0,
        "second": "SFO",
    }
    assert set(view.test(rows, NOW - DAY).values()) == {None}


def test_simultaneous_events_are_ordered_by_their_columns_in_any_row_order() -> None:
    rows = [flight(1, "A", 9.0), flight(1, "B", 1.0), flight(1, "B", None), flight(1, None, 20.0)]
    view = view_of(recent=RECENT)
    for ordered in permutations(rows):
        values = view.test([*ordered], NOW)
        assert values == {"recent_dest": ["B", "B", "A"], "recent_gain": [1.0, None, 9.0]}


def test_a_failure_in_one_column_fails_all() -> None:
    view = view_of(recent=f.last_events({"dest": "dest", "twice": f.col("n") * 2}, k=3))
    values = view.test([flight(1, "A", 1.0, n=2**62)], NOW)
    assert values == {"recent_dest": None, "recent_twice": None}


def test_each_column_keeps_its_type_and_unit() -> None:
    columns = {"at": "at", "gap": AT - f.previous(AT), "is_late": GAIN < 0, "n": "n"}
    view = view_of(r=f.last_events(columns, k=2), is_long=f.ref("r_gap")[0] > f.hours(1))
    assert [*view.dtypes().values()] == [
        *(f"list<{dtype}>" for dtype in ("time", "float", "bool", "int")),
        "bool",
    ]
    values = view.test([flight(3, "A", -1.0), flight(1, "B", None)], NOW)
    assert values["r_gap"] == [7_200.0, None]
    assert (values["r_is_late"], values["is_long"]) == ([None, True], True)


def test_the_join_and_the_store_agree_with_the_oracle_on_shared_events() -> None:
    """All columns of each sequence are read from one stored list, under every kind of window."""
    sequence, day = f.last_events(["gain", "dest", "n"], k=4), f.days(1)
    view = view_of(
        ever=sequence,
        day=sequence.over(day),
        before=sequence.over(day, ending=f.hours(6)),
        earlier=sequence.over(day, ending=day),
        two=sequence.over(f.events(2)),
        three=sequence.over(f.events(3)),
        grouped=sequence.where(GAIN > 0).by("dest"),
        asked=sequence.including_request(),
    )
    assert len({*ViewAlgebra(view).slots.owners}) == 6
    rng, gains, dests = random.Random(0), [None, -0.0, 1.5, -2.0], [None, "", "A", "A\0"]
    rows = [
        flight(rng.randrange(1, 60, 4), rng.choice(dests), rng.choice(gains), rng.randrange(-1, 2))
        | {"k": rng.choice("abcde")}
        for _ in range(150)
    ]
    requests = [flight(0, rng.choice(dests), rng.choice(gains)) | {"k": k} for k in "abcdef"]
    plan, events, spine = plan_of(view), events_table(SOURCE, rows), events_table(SOURCE, requests)
    joined = features_as_of(plan.views[0], events, spine.append_column(AS_OF_COLUMN, spine["at"]))
    lake, store = MemoryLake(), MemoryStore()
    lake.create(source_table_spec(SOURCE))
    lake.append(SOURCE.table, events)
    materialize(view, lake, store, NOW, now=NOW)
    reader = FeatureReader(plan, store, cache_us=0, clock=ManualClock(NOW))
    for index, request in enumerate(requests):
        expected = answer(plan.views[0], rows, [request["k"]], NOW, request=request)
        (served,) = reader.read([request], [NOW])
        for output, value in zip(plan.outputs, served.values, strict=True):
            name = output.feature
            assert same(value, expected[name][0]), name
            assert same(plain(joined.columns[name])[index], expected[name][0]), name


def test_a_model_knows_the_maximum_length() -> None:
    view = view_of(recent=RECENT, alias=RECENT["dest"], renamed=f.ref("recent_gain"))
    definitions = OutputDefinitions(plan_of(view))
    assert {definitions.max_length(Col(f"v__{name}")) for name in view.features} == {3}


def test_a_stored_column_is_not_mistaken_for_a_plain_last() -> None:
    view = view_of(recent=RECENT.over(f.days(1)))
    assert from_data(to_data(view)) == view
    assert to_data(RECENT["dest"])["is"] == "event_column"
    assert format_feature(RECENT["gain"]) == "last_events([dest, gain], k=3)[gain]"
    swapped = view_of(recent=f.last_events(["gain", "dest"], k=3).over(f.days(1)))
    assert swapped.fingerprint != view.fingerprint


@pytest.mark.parametrize(
    ("mistake", "message"),
    [
        (lambda: f.last_events("dest", k=3), "requires a list of columns"),
        (lambda: f.last_events([], k=3), "requires a list of columns"),
        (lambda: f.last_events(["dest"]), "missing a required argument: 'k'"),
        (lambda: f.last_events(["dest"], k=0), "k must be a positive integer"),
        (lambda: f.last_events([GAIN * 2], k=3), "requires a name for each column"),
        (lambda: f.last_events(["gain", GAIN], k=3), "lists 'gain' twice"),
        (lambda: RECENT["gian"], "has no column 'gian'"),
        (lambda: RECENT[0], "cannot be used as a single value"),
        (lambda: RECENT.mean(), "cannot be used as a single value"),
        (lambda: f.max(RECENT), "cannot be used as a single value"),
        (lambda: RECENT + 1, "cannot be used as a single value"),
        (lambda: view_of(r=f.last_events(["dest", "tags"], k=3)), "column of type list<str>"),
        (lambda: view_of(r=f.last_events(["dest", "gian"], k=3)), "column 'gian' not found"),
        (lambda: view_of(r=f.last_events({"a": "n", "b": f.count()}, k=3)), "cannot be nested"),
        (lambda: view_of(r=f.last_events({"a b": "n"}, k=3)), "not a valid name"),
        (lambda: view_of(r=RECENT, r_gain=f.count()), "'r_gain', like another feature"),
        (lambda: f.RequestView("r", {}, {"r": RECENT}), "do not support aggregations"),
    ],
)
def test_mistakes_are_explained(mistake: Any, message: str) -> None:
    with pytest.raises(f.DefinitionError) as error:
        mistake()
    assert message in error.value.what
    assert error.value.hint
