"""Plan warnings cover the expressions in ``key=``."""

from dataclasses import replace

import pytest

import tondo.features as f
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.control.warnings.units import UnitChecker
from tondo.features.definitions.mistakes.features import definition_warnings

SCHEMA = {"user": str, "payee": str, "x": int, "at": "time", "due": "time"}
SOURCE = f.Source("s", table="lake.s", event_time="at", schema=SCHEMA)
VIEW = f.FeatureView("v", entity=f.Entity("user", "user"), source=SOURCE, features={"n": f.count()})
X = f.col("x")


def warnings_of(*definitions):
    resources = [*map(resource_from_definition, definitions)]
    definitions = [(each.address, each.definition) for each in resources]
    return [*definition_warnings(definitions), *UnitChecker([], resources).warnings()]


@pytest.mark.parametrize(
    ("expr", "text"),
    [
        (f.when((X > 2) & (X < 1), "a", "b"), "never true"),
        (f.col("payee").replace(r"\d+", ""), "does not support patterns"),
        (f.when(X > 2, "payee", "b"), "returns the literal 'payee'"),
        (((f.col("due") - f.col("at")) / 86_400_000_000).cast(int).cast(str), "microseconds"),
    ],
)
def test_mistakes_in_keys_are_reported(expr, text):
    (warning,) = warnings_of(replace(VIEW, key={"user": expr}))
    assert "the key 'user'" in str(warning)
    assert text in str(warning)
    (warning,) = warnings_of(f.FeatureService("s", [VIEW.as_("r", key={"user": expr})]))
    assert "the key 'user' of role r" in str(warning)
    assert text in str(warning)


def test_a_constant_key_is_intended():
    view = replace(VIEW, entity=f.Entity("big", "big", type=bool), key={"big": X > 9})
    assert not warnings_of(view, f.FeatureService("s", [view.as_("r", key={"big": f.lit(True)})]))


def test_a_request_field_with_two_meanings_is_reported():
    payers = f.distinct(f.col("user")).including_request()
    view = replace(VIEW, key={"user": "payee"}, features={"payers": payers})
    for member in (view, "v:*"):
        (warning,) = warnings_of(view, f.FeatureService("s", [member]))
        assert "both as its key and as the event's column" in str(warning)
    assert not warnings_of(view, f.FeatureService("s", [view.as_("v", key=view.key), "v:*"]))
    assert not warnings_of(f.FeatureService("s", [replace(view, key={})]))
