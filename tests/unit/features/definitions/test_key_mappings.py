"""Definitions with computed keys are typed, stored and pruned, or refused with a hint."""

from dataclasses import replace

import pytest

import tondo.features as f
from tondo.features.definitions.comparison import plan_covers
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import select_outputs
from tondo.features.definitions.serial import to_data
from tondo.features.errors import DefinitionError

SOURCE = f.Source("s", table="lake.s", event_time="t", schema={"k": int, "x": float, "t": "time"})
VIEW = f.FeatureView(
    "v", entity=f.Entity("e", key="k", type=int), source=SOURCE, features={"n": f.count()}
)


def plan(*members, **keys):
    roles = [VIEW.as_(role, key={"k": key}) for role, key in keys.items()]
    return resolve(Library.from_definitions([VIEW]), f.FeatureService("svc", [*members, *roles]))


MISTAKES = {
    "cycle: a → a": lambda: plan(a=f.ref("a:n")),
    "cycle: . → . → .": lambda: plan(
        f.RequestView("r", {}, {"n": f.ref("a:n")}), a=f.ref("b:n"), b=f.ref("r:n")
    ),
    "no feature 'm'": lambda: plan(a=f.ref("v:m")),
    "without its view": lambda: plan(a=f.ref("n")),
    "is float, but the entity requires int": lambda: plan(a=f.ref("v:n") / 2),
    "cannot infer the type of the request field 'y'": lambda: plan(a=f.col("y").cast(int)),
    "cannot contain an aggregation": lambda: plan(a=f.count() + 1),
    "only on its columns": lambda: replace(VIEW, key={"k": f.query_time().hour()}),
    "is bool": lambda: replace(VIEW, key={"k": f.col("x") > 1}),
    "no such column": lambda: replace(VIEW, key={"k": "y"}),
    "joins= cannot compute": lambda: replace(SOURCE, joins=[VIEW.as_("a", {"k": f.col("k") + 1})]),
    "a type but no key": lambda: f.Entity("user", type=int),
}


@pytest.mark.parametrize("message", MISTAKES)
def test_mistakes_are_refused_with_a_hint(message):
    with pytest.raises(DefinitionError, match=message) as error:
        MISTAKES[message]()
    assert error.value.hint


def test_all_spellings_of_an_entity_without_a_key_are_equal():
    assert {f.Entity("all", key=key) for key in ((), [], None)} == {f.Entity("all")}


def test_field_types_come_from_request_views_then_sources_then_the_expression():
    key = f.col("x").cast(int) + f.col("due").hour()
    assert plan(a=key).request_columns == {"x": "float", "due": "time"}
    inputs = f.RequestView("inputs", {"x": str}, {"value": f.col("x")})
    assert plan(inputs, a=key).request_columns == {"x": "str", "due": "time"}


def test_pruning_keeps_the_views_behind_a_key_and_all_inputs():
    full = plan(a=f.ref("v:n"), b=f.ref("a:n"), c=f.col("due").hour())
    pruned = select_outputs(full, ["b__n"])
    assert {view.role for view in pruned.views} == {"v", "a", "b"}
    assert (pruned.key_columns, pruned.request_columns) == ({"k": "int"}, {"due": "time"})
    assert plan_covers(full, pruned)
    assert not plan_covers(plan(a=f.ref("v:n") + 1, b=f.ref("a:n")), pruned)


def test_keys_change_the_stored_name_so_that_earlier_releases_fail():
    pairs = [(VIEW, replace(VIEW, key={"k": f.col("k") % 2})), (plan(a="k"), plan(a=f.ref("v:n")))]
    for plain, keyed in pairs:
        assert to_data(keyed)["is"] != to_data(plain)["is"]
        assert from_data(to_data(keyed)) == keyed
    assert replace(VIEW, key={"k": f.col("k")}).fingerprint == VIEW.fingerprint
