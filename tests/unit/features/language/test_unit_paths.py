"""A length of time keeps its unit along every path by which a value can travel."""

from __future__ import annotations

import random
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any

import pytest

import tondo.features as f
from tests.support.features.durations import stored
from tondo.features import col, days, ref
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.resolution import convert_output_units
from tondo.features.language.compile_row import compile_row
from tondo.features.values.timestamps import to_epoch_micros

NOW = datetime(2026, 6, 1, tzinfo=UTC)
AT = NOW - timedelta(1)
ENTITY = f.Entity("k", "k")
SCHEMA = {"k": str, "at": datetime, "end": datetime, "n": int}
SOURCE = f.Source("s", table="lake.s", event_time="at", schema=SCHEMA)
LENGTHS = (col("n") * days(1), col("end") - col("at"))
"""The same length, in microseconds and in seconds."""
AGGREGATIONS = (f.sum, f.mean, f.min, f.max, f.first, f.last)
STEPS: tuple[Callable[[Any], Any], ...] = (
    lambda x: x,
    lambda x: x.fill_null(0),
    lambda x: x.fill_null(days(1)),
    lambda x: x.cast(float),
    lambda x: abs(-x),
    lambda x: x.floor(),
    lambda x: x.clip(0, days(900)),
    lambda x: x % days(900),
    lambda x: x + days(2) - days(2),
    lambda x: x * 2 * 0.5,
    lambda x: f.when(x.is_null(), days(1), x),
    lambda x: f.when(x.is_null()).then(0).when(x > days(900)).then(days(1)).otherwise(x),
)
"""Operations that change neither the value nor its unit."""


def inside(view: f.FeatureView, values: dict[str, Any], build: Any) -> Any:
    """Through references within the view."""
    features = {**view.features, "x": build(ref("a"), ref("b"))}
    loaded = stored(f.FeatureView("v", entity=ENTITY, source=SOURCE, features=features))
    return f.FeatureView.test(loaded, [values["row"]], NOW)["x"]


def joined_view(view: f.FeatureView, build: Any) -> f.FeatureView:
    """A view whose feature x is computed from rows that are joined with the other view."""
    schema = {"k": str, "at": datetime}
    source = f.Source(
        "e", table="lake.e", event_time="at", schema=schema, joins=[view.as_("r", {})]
    )
    features = {"x": f.last(build(col("r__a"), col("r__b"))), "a": f.last(col("r__a"))}
    return stored(f.FeatureView("w", entity=ENTITY, source=source, features=features))


def joined(view: f.FeatureView, values: dict[str, Any], build: Any) -> Any:
    """Through ``Source(joins=)``, under a role."""
    row = {"k": "a", "at": AT, "r__a": values["a"], "r__b": values["b"]}
    return f.FeatureView.test(joined_view(view, build), [row], NOW)["x"]


def requested(view: f.FeatureView, values: dict[str, Any], build: Any) -> Any:
    """Through a join and then two request views, and through a request view directly."""
    first = f.RequestView("p", {}, {"a": ref("w:a")})
    second = f.RequestView("q", {}, {"x": build(ref("p:a"), ref("v:b"))})
    library = Library.from_definitions([joined_view(view, build), first, stored(second)])
    request = resolve(library, "q:x").requests[-1]
    row = {"@p:a": values["a"], "@v:b": values["b"]}
    return compile_row(dict(request.derived)["x"], request.schema)(row, to_epoch_micros(NOW))


def model_column(view: f.FeatureView, values: dict[str, Any], build: Any) -> Any:
    """Through a join and then the columns of a model."""
    plan = resolve(Library.from_definitions([joined_view(view, build)]), "w:a,v:b")
    expr = convert_output_units(plan, build(col("w__a"), col("v__b")))
    schema = {output.column: output.dtype for output in plan.outputs}
    return compile_row(expr, schema)(
        {"w__a": values["a"], "v__b": values["b"]}, to_epoch_micros(NOW)
    )


@pytest.mark.sampled
@pytest.mark.parametrize("path", [inside, joined, requested, model_column])
def test_a_length_keeps_its_unit(path: Any) -> None:
    """Generated lengths in both units give the number of days that was put in."""
    rng = random.Random(3)
    for _ in range(30):
        n = rng.randint(1, 400)
        row = {"k": "a", "at": AT, "end": AT + timedelta(n), "n": n}
        features = {
            name: rng.choice(AGGREGATIONS)(rng.choice(STEPS)(rng.choice(LENGTHS))) for name in "ab"
        }
        view = f.FeatureView("v", entity=ENTITY, source=SOURCE, features=features)
        one, other = rng.choices(STEPS, k=2)

        def in_days(a: Any, b: Any, one: Any = one, other: Any = other) -> Any:
            return (one(a) + other(b)) / days(1)

        assert path(view, {"row": row, **view.test([row], NOW)}, in_days) == pytest.approx(2 * n)


@pytest.mark.parametrize("length", LENGTHS)
@pytest.mark.parametrize(
    "as_list",
    [lambda x: f.last(x, k=2), lambda x: f.top_k(x, 2), lambda x: f.approx_quantiles(x, [0.5])],
)
def test_lists_of_lengths_keep_their_unit(length: Any, as_list: Any) -> None:
    """A weighted sum of them is a length too."""
    features = {
        "lengths": as_list(length),
        "weights": f.last(f.lit(1.0), k=1),
        "x": f.dot(ref("lengths"), ref("weights")) / days(1),
    }
    view = f.FeatureView("v", entity=ENTITY, source=SOURCE, features=features)
    row = {"k": "a", "at": AT, "end": AT + timedelta(3), "n": 3}
    assert view.test([row], NOW)["x"] == pytest.approx(3, rel=0.02)


@pytest.mark.parametrize("term", [days(3), timedelta(3), 3 * 86_400])
def test_a_test_value_may_be_a_duration(term: Any) -> None:
    """A plain number is in seconds."""
    view = f.RequestView("r", {}, {"x": ref("v:term") / days(1)})
    assert view.test({"v:term": term}, NOW) == {"x": 3}
