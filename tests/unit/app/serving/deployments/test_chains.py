"""Chains are checked when they are applied, and become policies of the replicas."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import ControlBench
from tests.support.app.policies import resources
from tondo.app.catalog.changes import Put
from tondo.app.catalog.dependents import find_dependents
from tondo.app.catalog.resources import Resource, make
from tondo.app.control.plan import plan
from tondo.app.errors import BadInput, DefinitionError
from tondo.serving.models.chain import Chain
from tondo.serving.models.desired import load_state

FRAUD, SIMPLE = ({"name": name, "model": name} for name in ("fraud", "simple"))


def chain(*parts: dict[str, Any], **spec: Any) -> Resource:
    """A chain of these models."""
    return make("Chain", "limit", {"parts": parts or (FRAUD, SIMPLE), **spec}, project="shop")


def refused(found: Sequence[Resource]) -> DefinitionError:
    """Why these cannot be applied."""
    with pytest.raises(DefinitionError) as caught:
        plan([], found)
    return caught.value


def test_the_parts_of_a_chain_are_deployed() -> None:
    """Under public names, of which the chain has one of its own."""
    plan([], [*resources(), chain()])
    unknown = refused([*resources(), chain(FRAUD, {"name": "b", "model": "simpel"})])
    assert "no deployment serves model 'simpel'" in unknown.what
    assert unknown.hint == "Did you mean simple?"
    for name in ("fraud", "shop.fraud"):
        assert "already used by" in refused([*resources(), chain(model=name)]).what


def test_two_chains_have_two_names() -> None:
    """Otherwise one of them would never answer."""
    other = make("Chain", "other", {"parts": [FRAUD, SIMPLE], "model": "limit"}, project="shop")
    assert "already used by Chain/limit" in refused([*resources(), chain(), other]).what


def test_only_numbers_have_a_mean() -> None:
    """Models of classes can be parts, but not with weights."""
    classes = make("ModelFamily", "shop.fraud", {"service": "whole", "answer": "classes"})
    found = [classes if each.address == classes.address else each for each in resources()]
    plan([], [*found, chain()])
    assert "outputs classes" in refused([*found, chain(weights={"fraud": 1.0})]).what


def test_a_chain_has_no_chain_as_its_part() -> None:
    """So that no cycle is possible."""
    other = make("Chain", "other", {"parts": [FRAUD, {"name": "b", "model": "limit"}]})
    assert "no deployment serves model 'limit'" in refused([*resources(), chain(), other]).what


@pytest.mark.parametrize(
    ("parts", "why"),
    [
        ([FRAUD], "at least 2 items"),
        ([FRAUD, FRAUD], "duplicate part name 'fraud'"),
        (
            [{**FRAUD, "reads": {"amount": "simple"}}, SIMPLE],
            "'simple', which is not an earlier part",
        ),
        (
            [FRAUD, {**SIMPLE, "reads": {"amount": "simple"}}],
            "'simple', which is not an earlier part",
        ),
        ([FRAUD, {**SIMPLE, "when": {"fraud": []}}], "at least 1 item"),
    ],
)
def test_parts_read_only_earlier_ones(parts: list[dict[str, Any]], why: str) -> None:
    """A cycle cannot be written."""
    with pytest.raises(BadInput, match="spec") as caught:
        chain(*parts)
    assert why in str(caught.value)


def test_a_part_cannot_be_deleted() -> None:
    """While a chain asks it."""
    found = {each.address: each for each in [*resources(), chain()]}
    assert find_dependents(found["Deployment/the-fraud"], found.values()) == ["Chain/limit"]
    assert find_dependents(found["ModelFamily/shop.fraud"], found.values()) == [
        "Deployment/the-fraud"
    ]


def test_replicas_are_told_of_chains(tmp_path: Path) -> None:
    """After a restart too, from the state that the control plane has saved."""
    bench = ControlBench(tmp_path)
    bench.register()
    bench.deploy(model="fraud")
    parts = [FRAUD, {"name": "again", "model": "fraud", "when": {"fraud": [0.4, 0.6]}}]
    bench.catalog.write([Put(make("Chain", "limit", {"parts": parts}), 0)])
    bench.plane.step()
    state = load_state(tmp_path / "serving.json")
    assert state is not None
    (policy,) = state.policies
    assert (policy.model, Chain.from_data(policy.chain).parts[1].when) == (
        "limit",
        {"fraud": [0.4, 0.6]},
    )
