"""Deployments as policies: what is refused at apply, and what the replicas are told."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from tests.support.app.policies import resources
from tondo.app.catalog.dependents import find_dependents
from tondo.app.catalog.resources import Resource, make
from tondo.app.catalog.served_models import serving_policies
from tondo.app.control.plan import plan
from tondo.app.errors import BadInput, DefinitionError
from tondo.serving.inputs.policy import ServingPolicy


def refused(found: Sequence[Resource]) -> DefinitionError:
    """Why these cannot be applied."""
    with pytest.raises(DefinitionError) as caught:
        plan([], found)
    return caught.value


def test_a_fallback_must_be_able_to_stand_in() -> None:
    """It is deployed, another model, and asks for nothing that a request does not bring."""
    plan([], resources(fraud={"model": "simple", "constant": 0.0}))
    assert "itself" in refused(resources(fraud={"model": "fraud"})).what
    unknown = refused(resources(fraud={"model": "simpel"}))
    assert ("no deployment serves" in unknown.what, unknown.hint) == (True, "Did you mean simple?")
    assert (
        "needs request fields that 'simple' does not: card"
        in refused(resources(simple={"model": "fraud"})).what
    )


def test_a_fallback_answers_in_the_same_shape() -> None:
    """Clients of a model of classes cannot read a number, from a constant or another model."""

    def found(**fallback: Any) -> list[Resource]:
        several = {"service": "whole", "answer": "classes"}
        made = [one for one in resources(fraud=fallback) if one.address != "ModelFamily/shop.fraud"]
        return [*made, make("ModelFamily", "shop.fraud", several)]

    plan([], found())
    assert "returns classes" in refused(found(constant=0.5)).what
    assert "a scalar, not classes" in refused(found(model="simple")).what


@pytest.mark.parametrize("fallback", [{"modell": "x"}, {"constant": "much"}, {"constant": ".nan"}])
def test_a_fallback_that_says_nothing_sensible_is_refused(fallback: dict[str, Any]) -> None:
    """With the place of what is wrong."""
    with pytest.raises(BadInput, match=r"spec\.fallback"):
        resources(fraud=fallback)


def test_vectors_have_no_substitute() -> None:
    """A vector of another model, or a number, says nothing beside those of this one."""
    vectors = {"family": "shop.simple", "model": "simple", "part": "item"}
    with pytest.raises(BadInput, match=r"spec\.part: part and fallback cannot be combined"):
        make("Deployment", "vectors", {**vectors, "fallback": {"constant": 0.0}})
    found = [one for one in resources(fraud={"model": "simple"}) if one.name != "the-simple"]
    assert "returns embedding" in refused([*found, make("Deployment", "v", vectors)]).what


def test_fallback_model_is_a_dependency() -> None:
    """Its deployment cannot be deleted under the one that counts on it."""
    found = {resource.address: resource for resource in resources(fraud={"model": "simple"})}
    assert find_dependents(found["Deployment/the-simple"], found.values()) == [
        "Deployment/the-fraud"
    ]
    assert find_dependents(found["Deployment/the-fraud"], found.values()) == []


def test_replicas_receive_non_default_policies() -> None:
    """The tier of the project, the deadline and the fallback; for other models nothing."""
    found = resources(fraud={"constant": 0.5})
    found.append(make("Deployment", "plain", {"family": "shop.fraud", "model": "plain"}))
    assert serving_policies(found) == (
        ServingPolicy("fraud", "shop.fraud", tier=1, constant=0.5),
        ServingPolicy("simple", "shop.simple", tier=1),
    )
