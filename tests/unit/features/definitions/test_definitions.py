"""A wrong definition fails while it is being made, with the place and a hint."""

from __future__ import annotations

import operator
from collections.abc import Callable
from dataclasses import replace
from datetime import UTC, datetime
from functools import reduce
from operator import add
from typing import Any

import numpy as np
import pytest

import tondo.features as f
from tondo.features import Source
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.values.frozen import structural_key


def test_a_streamed_source_says_when_an_event_became_known() -> None:
    """The log writes that time into a column, which cannot be the one for when it happened."""
    with pytest.raises(DefinitionError, match="streaming source 's' cannot") as told:
        Source("s", table="lake.s", stream="s", event_time="t", available_at="t")
    assert "available_at=" in told.value.hint
    Source("s", table="lake.s", stream="s", event_time="t", available_at="known")
    silent = Source("s", table="lake.s", stream="s", event_time="t", schema={"t": "time"})
    assert silent.given_columns == {"t": "time"}
    assert silent.columns == {"t": "time", silent.available_at: "time"}
    assert from_data(to_data(silent)) == silent


LANDINGS = Source("landings", table="lake.landings", event_time="at",
                  schema={"carrier": str, "delay": float, "n": int, "at": datetime})  # fmt: skip
CARRIER = f.Entity("carrier", key="carrier")
delay, n, at = f.col("delay"), f.col("n"), f.col("at")


def view(feature: Any, **options: Any) -> f.FeatureView:
    """A view with one good feature, ``few``, and the one in question."""
    given = {"entity": CARRIER, "source": LANDINGS, **options}
    return f.FeatureView("v", features={"few": f.last(delay, k=2), "asked": feature}, **given)


def library(*definitions: Any) -> f.Library:
    """A library with the view ``v`` and these definitions."""
    return f.Library.from_definitions([view(f.last(at)), *definitions])


def asked(feature: Any) -> f.RequestView:
    """A request view of one feature over a field ``limit``."""
    return f.RequestView("r", request={"limit": float}, features={"asked": feature})


WRONG: dict[str, tuple[Callable[[], object], str]] = {
    # What Python allows and the language cannot mean.
    "v:asked has unsupported type bool": (lambda: view(True), "mean(col('x'))"),
    "column expression, not a string": (lambda: view(f.last("delay")), "last(col('delay'))"),
    "aggregations cannot be nested": (lambda: view(f.mean(f.max(delay))), "col('…')"),
    "no truth value": (lambda: view(f.count().where(1 < delay < 5)), "& | ~"),
    "None is always null": (lambda: view(f.count().where(delay == None)), "is_null()"),  # noqa: E711
    "do not support in": (lambda: view(f.count().where("A" in f.col("carrier"))), "contains"),
    "do not support len()": (lambda: view(f.last(len(f.col("carrier")))), "length()"),
    "do not support loops": (lambda: view(sum(f.ref("few"))), "Remove the loop"),
    "when() is incomplete": (lambda: view(f.last(f.when(delay > 1).then(1))), "otherwise"),
    "when() requires both": (lambda: f.when(delay > 1, 1.0), "then, otherwise"),
    "when() does not accept int": (lambda: view(f.last(f.when(1).then(n).otherwise(2))), "bool"),
    "expression that is always null": (lambda: view(f.last(None)), "lit(None).cast(float)"),
    "is_in('AA') requires a list": (lambda: f.col("carrier").is_in("AA"), "is_in(['a', 'b'])"),
    "is_in('AA', 'UA') requires": (lambda: f.col("carrier").is_in("AA", "UA"), "is_in(['a', 'b'])"),
    "substring() does not accept 0.5": (lambda: f.col("carrier").substring(0.5, 1), "int"),
    "hash_bucket() does not accept '7'": (lambda: n.hash_bucket("7"), "int >= 1"),
    "clip(3, 1): the lower bound exceeds": (lambda: view(f.last(delay.clip(3, 1))), "Swap"),
    "not supported as a constant": (lambda: view(f.last(at > datetime(2020, 1, 1))), "zone"),  # noqa: DTZ001
    "100 levels of nesting": (lambda: view(f.last(reduce(add, [n] * 5_000))), "ref('…')"),
    "10000 operations": (lambda: view(f.last(reduce(lambda x, _: x + x, [n] * 40))), "ref"),
    # Windows and other durations.
    "hours(1.5) is not a whole number": (lambda: f.hours(1.5), "smaller unit"),
    "hours('3') is not a whole number": (lambda: f.hours("3"), "int"),
    "over(3): 3 is not a duration": (lambda: f.count().over(3), "hours(3)"),
    "is not a duration": (lambda: f.count().over(f.days(10**8)), "days(7)"),
    "ttl=2 is not a duration": (lambda: view(f.count(), ttl=2), "days(7)"),
    "exceeds the maximum of": (lambda: view(f.count().over(f.hours(3)), hop=f.hours(1)), "most"),
    # Parts of aggregations.
    "already grouped by 'carrier'": (lambda: f.count().by("carrier").by("n"), "one column"),
    "requires a list of numbers": (lambda: f.approx_quantiles(delay, ["p50"]), "[0.5, 0.9]"),
    "top_k(k=None)": (lambda: f.top_k(delay, k=None), "k >= 1"),
    "v:asked: query_time()": (lambda: view(f.mean(f.query_time() - at)), "derived"),
    "v:asked: column 'dely' not found": (lambda: view(f.mean(f.col("dely"))), "delay"),
    # Types.
    "v:asked: > mixes float and time": (lambda: view(f.count().where(at > 1.5)), "seconds"),
    "v:asked: - does not accept list": (lambda: view(f.ref("few") - 1), "need scalars"),
    "'n' of type float": (lambda: replace(LANDINGS, sequence="n",
                                          schema={"at": datetime, "n": float}), "int or str"),
    "'delay' of type float": (lambda: replace(LANDINGS, event_id=("n", "delay")), "int or str"),
    "'row' is not in its schema": (lambda: replace(LANDINGS, event_id=["n", "row"]), "columns"),
    "event_id= must list one or more distinct": (lambda: replace(LANDINGS, event_id=["n", "n"]),
                                                "once"),
    # Things of another kind.
    "schema=['at'] has invalid type list": (lambda: replace(LANDINGS, schema=["at"]), "Mapping"),
    "a list of names, got 7": (lambda: f.Entity("e", key=7), "('a', 'b')"),
    "'' is not a valid column name": (lambda: f.Entity("e", key=""), "name"),
    "owner=3 has invalid type int": (lambda: view(f.count(), owner=3), "str"),
    "views=None has invalid type NoneType": (lambda: f.FeatureService("s", None), "tuple or list"),
    "key='other' has invalid type str": (
        lambda: view(f.count()).as_("role", key="other"), "Mapping"),
    # What only shows among all definitions.
    "service 's': view 'w' not found": (lambda: library(f.FeatureService("s", ["w:*"])), "v"),
    "service 's': 'v' is not a feature": (lambda: library(f.FeatureService("s", ["v"])), "v"),
    "v@0123456789ab not found": (lambda: library(f.FeatureService("s", ["v@0123456789ab:few"])),
                                    "fingerprints of v"),
    "r:asked: view v has no feature 'x'": (lambda: library(asked(f.ref("v:x"))), "asked, few"),
    "r:asked: > mixes float and time": (lambda: library(asked(f.ref("v:asked") > f.col("limit"))),
                                        "seconds"),
}  # fmt: skip


@pytest.mark.parametrize("what", WRONG)
def test_invalid_definition_reports_location_and_hint(what: str) -> None:
    """Whatever people try is refused as a definition, never as a trace and never at run time."""
    define, hint = WRONG[what]
    with pytest.raises(DefinitionError) as told:
        define()
    assert what.strip() in told.value.what
    assert hint in told.value.hint


def test_an_id_may_be_several_columns() -> None:
    """A tuple or a list of names; one name is stored as it always was."""
    several = replace(LANDINGS, event_id=["carrier", "n"])
    assert several == replace(LANDINGS, event_id=("carrier", "n")) != LANDINGS
    assert to_data(several)["event_id"] == ["carrier", "n"]
    assert from_data(to_data(several)) == several
    assert several.id_columns == several.event_id == ("carrier", "n")
    single = replace(LANDINGS, event_id=["n"])
    assert single == replace(LANDINGS, event_id="n")
    assert to_data(single)["event_id"] == single.event_id == "n"


def test_when_accepts_values_as_arguments() -> None:
    """``when(c, x, y)`` is ``when(c).then(x).otherwise(y)``, and None is a value."""
    for x, y in ((1.0, 0.0), (delay, None), (None, 0)):
        chained = view(f.last(f.when(delay > 1).then(x).otherwise(y)))
        assert view(f.last(f.when(delay > 1, x, y))) == chained
        assert view(f.last(f.when(delay > 1, then=x, otherwise=y))) == chained


def test_a_bound_may_be_left_out_of_clip() -> None:
    """``clip(0)`` has no upper bound, as ``clip(0, None)``."""
    assert view(f.last(delay.clip(0))) == view(f.last(delay.clip(0, None)))
    assert view(f.last(delay.clip(high=9))) == view(f.last(delay.clip(None, 9)))


def test_request_view_can_read_a_service_role() -> None:
    """``ref('before:few')`` is right where a service gives the view that role."""
    before = view(f.last(at)).as_("before", key={"carrier": "last_carrier"})
    reads = asked(f.ref("before:few").is_null())
    with pytest.raises(DefinitionError, match="view 'before' not found"):
        library(reads)
    library(reads, f.FeatureService("s", [before, reads]))


def test_a_view_is_tried_in_memory_on_any_rows() -> None:
    """Maps of maps come out as dictionaries; rows and keys that cannot be are refused."""
    made = view(f.histogram(n).by("carrier"))
    row = {"carrier": "Zürich 🛬", "n": 7, "at": datetime(1969, 12, 31, tzinfo=UTC)}
    epoch = datetime(1970, 1, 1, tzinfo=UTC)
    assert made.test([row], at=epoch)["asked"] == {"Zürich 🛬": {"7": 1}}
    for rows, key in (([3], "a"), ([row], "\ud800"), ([{**row, "n": 2**63}], "a")):
        with pytest.raises(BadInput):
            made.test(rows, at=epoch, key=key)


def test_a_request_view_is_tried_on_one_request() -> None:
    """By fields and other views' features; what reads an error is null, as it is when served."""
    made = f.RequestView("r", request={"km": float, "text": str}, features={
        "per_hour": f.col("km") / f.ref("v:hours"), "number": f.col("text").cast(int),
        "filled": f.ref("number").fill_null(0), "at": f.query_time(),
    })  # fmt: skip
    now = datetime(2024, 3, 31, 1, tzinfo=UTC)
    given = {"km": 100.0, "text": "7", "v:hours": 2}
    assert made.test(given, now) == {"per_hour": 50.0, "number": 7, "filled": 7, "at": now}
    nothing = made.test({**given, "text": "x", "v:hours": None}, now)
    assert nothing == {"per_hour": None, "number": None, "filled": None, "at": now}
    with pytest.raises(BadInput, match="requires 'v:hours' in the row"):
        made.test({"km": 1.0, "text": ""}, now)


@pytest.mark.parametrize(
    "name",
    ["add", "sub", "mul", "truediv", "floordiv", "mod", "lt", "le", "gt", "ge", "eq", "ne"],
)
@pytest.mark.parametrize("number", [np.float64(2.5), np.float32(2.5), np.int64(3), np.uint8(3)])
def test_a_numpy_scalar_on_the_left_is_a_plain_number(name: str, number: Any) -> None:
    """Thresholds often come from NumPy, as in ``np.median(amounts) < col("x")``."""
    apply = getattr(operator, name)
    assert structural_key(apply(number, f.col("x"))) == structural_key(
        apply(number.item(), f.col("x"))
    )


@pytest.mark.parametrize(
    ("write", "hint"),
    [
        (np.log, "col('x').log()"),
        (np.isnan, "is_nan()"),
        (lambda x: np.maximum(x, 0), "greatest(a, b)"),
        (lambda x: np.array([1, 2]) * x, "Use operators"),
    ],
)
def test_numpy_functions_are_refused_with_a_hint(write: Any, hint: str) -> None:
    """NumPy's own TypeError does not say what to write instead."""
    with pytest.raises(DefinitionError) as error:
        write(f.col("x"))
    assert hint in error.value.hint


def test_or_after_an_aggregation_warns_that_it_has_no_effect() -> None:
    """``sum(x) or 0`` looks like a default, but Python evaluates it at once."""
    total = f.sum(f.col("x"))
    with pytest.warns(UserWarning, match=r"fill_null\(0\)") as caught:
        assert (total or 0) is total
    assert caught[0].filename == __file__
