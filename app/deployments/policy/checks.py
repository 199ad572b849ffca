"""Checks fallbacks, rollouts and experiments before they are applied."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import deployed_models, plan_of, request_fields, services_of
from tondo.app.catalog.specs import DeploymentSpec, ProjectSpec
from tondo.app.deployments.policy.rollout import stages
from tondo.app.errors import DefinitionError
from tondo.features.definitions.library import Library
from tondo.features.values.naming import did_you_mean
from tondo.serving.arms.split import CANARY, SHADOW


def check_fallbacks(resources: Sequence[Resource], library: Library) -> None:
    """Raises DefinitionError for a fallback that cannot answer in place of its model.

    That is one that is not deployed, needs more request fields, or has answers of another shape.
    """
    deployed = deployed_models(resources)
    families = {r.name: r.spec for r in resources if r.kind == "ModelFamily"}
    services = services_of(resources)
    answers = {name: family.get("answer", "") for name, family in families.items()}
    for model, (resource, spec) in deployed.items():
        stand_in = spec.fallback.model
        kind = answers.get(spec.family, "")
        if kind and spec.fallback.constant is not None:
            raise DefinitionError(
                f"{resource.address} falls back on a constant, "
                f"but {spec.family} answers with {kind}",
                "Name a model with such answers instead.",
            )
        if not stand_in:
            continue
        what = f"{resource.address} falls back on {stand_in!r}"
        if stand_in == model:
            raise DefinitionError(f"{what}, which is itself", "Name another model, or a constant.")
        if stand_in not in deployed:
            hint = did_you_mean(stand_in, [name for name in deployed if name != model], "models")
            raise DefinitionError(f"{what}, which no deployment serves", hint)
        instead = deployed[stand_in][1]
        other = "embedding" if instead.part else answers.get(instead.family, "")
        if other != kind:
            raise DefinitionError(
                f"{what}, which answers with {other or 'one number'}, not {kind or 'one number'}",
                "Choose a fallback with the same kind of answer.",
            )
        fields = request_fields(services, library, spec)
        needed = request_fields(services, library, instead)
        more = sorted(name for name, kind in needed.items() if fields.get(name) != kind)
        if more and fields:
            raise DefinitionError(
                f"{what}, which needs request fields that {model!r} does not: {', '.join(more)}",
                "Choose a fallback that needs only the fields and keys of its model.",
            )


STRICT_TIER = 1
"""The tier whose rollouts must have a shadow and a canary."""


def check_rollouts(resources: Sequence[Resource], library: Library) -> None:
    """Raises DefinitionError for a rollout by unknown fields, or without a mandatory stage."""
    strict, services = _strict(resources), services_of(resources)
    for resource in resources:
        if resource.kind != "Deployment":
            continue
        spec = DeploymentSpec.model_validate(resource.spec)
        if spec.rollout is None:
            continue
        if spec.rollout.by:
            fields = request_fields(services, library, spec)
            _check_units(resource, "rollout.by", spec.rollout.by, fields)
        arms = {stage.arm for stage in stages(spec.rollout)}
        if resource.project in strict and arms != {SHADOW, CANARY}:
            raise DefinitionError(
                f"{resource.address} is of tier {STRICT_TIER}, but its rollout has no "
                f"{'shadow' if SHADOW not in arms else 'step below 100%'}",
                "Set rollout.shadow and rollout.steps.",
            )


def check_experiments(resources: Sequence[Resource], library: Library) -> None:
    """Raises DefinitionError for an experiment by unknown fields, or on requests without a key.

    It would give the same customer another version with each request.
    """
    services, deployed = services_of(resources), deployed_models(resources)
    for resource in resources:
        if resource.kind != "Experiment" or resource.spec["model"] not in deployed:
            continue
        _, served = deployed[resource.spec["model"]]
        plan, by = plan_of(services, library, served), resource.spec["by"]
        if plan is None:
            continue
        if not by and not plan.key_columns:
            raise DefinitionError(
                f"{resource.address}: requests for {resource.spec['model']} have no key",
                "Set by to the request fields that identify a customer.",
            )
        _check_units(resource, "by", by, {**plan.key_columns, **plan.request_columns})


def unstaged(resources: Sequence[Resource], touched: Collection[str]) -> Iterator[str]:
    """Warnings for ``touched`` deployments of the first tier that have no rollout."""
    strict = _strict(resources)
    for resource in resources:
        if resource.kind != "Deployment" or not {resource.address} & set(touched):
            continue
        if resource.project in strict and not resource.spec.get("rollout"):
            yield (
                f"{resource.address} is of tier {STRICT_TIER} without a rollout: "
                "a new version answers all requests at once"
            )


def _strict(resources: Sequence[Resource]) -> set[str]:
    """The projects of the first tier."""
    projects = (r for r in resources if r.kind == "Project")
    return {r.name for r in projects if ProjectSpec.model_validate(r.spec).tier == STRICT_TIER}


def _check_units(
    resource: Resource, field: str, by: Sequence[str], known: Mapping[str, str]
) -> None:
    for name in by:
        if known and name not in known:
            raise DefinitionError(
                f"{resource.address}: requests have no field {name!r} ({field})",
                did_you_mean(name, known, "fields"),
            )
