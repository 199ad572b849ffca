"""Serving policies from deployments, and the checks of fallbacks, rollouts and experiments."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

from tondo.app.catalog.resources import Resource, Stored
from tondo.app.catalog.specs import DeploymentSpec, ProjectSpec
from tondo.app.deployments.policy.rollout import stages
from tondo.app.errors import DefinitionError, NotFound, TondoError
from tondo.features.durations import MILLISECOND
from tondo.features.library import Library
from tondo.features.naming import did_you_mean
from tondo.features.plan import ServicePlan, resolve
from tondo.serving.arms.split import CANARY, SHADOW
from tondo.serving.inputs.policy import ServingPolicy


def policies_of(
    resources: Iterable[Resource], waiting: Collection[str] = ()
) -> tuple[ServingPolicy, ...]:
    """The policies of all models with other than default settings, by name.

    Models that are ``waiting`` for a version have one too, which tells replicas that they exist.
    """
    resources = list(resources)
    projects = projects_in(resources)
    policies = (
        ServingPolicy(
            model=model,
            family=spec.family,
            tier=projects[resource.project].tier,
            deadline_us=spec.deadline or 0,
            fallback=spec.fallback.model,
            constant=spec.fallback.constant,
            late_us=int(projects[resource.project].slo.p99_ms * MILLISECOND),
        )
        for model, (resource, spec) in sorted(deployed_models(resources).items())
    )
    return tuple(policy for policy in policies if not policy.is_usual or policy.model in waiting)


def projects_in(resources: Iterable[Resource]) -> Mapping[str, ProjectSpec]:
    """The projects by name. One that was not applied has the defaults."""
    specs = {r.name: ProjectSpec.model_validate(r.spec) for r in resources if r.kind == "Project"}
    return defaultdict(ProjectSpec, specs)


def falls_back_on(other: Resource, resource: Resource) -> bool:
    """Whether ``other`` is a deployment that falls back on the model of ``resource``."""
    if not other.kind == resource.kind == "Deployment" or other.name == resource.name:
        return False
    stand_in = DeploymentSpec.model_validate(other.spec).fallback.model
    return bool(stand_in) and stand_in == DeploymentSpec.model_validate(resource.spec).served_as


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


def deployment_of(model: str, deployments: Iterable[Stored]) -> tuple[Stored, DeploymentSpec]:
    """The deployment that serves a model. Raises NotFound with the nearest names."""
    stored = {each.resource.name: each for each in deployments}
    served = deployed_models(each.resource for each in stored.values())
    if model not in served:
        raise NotFound(f"no deployment serves {model!r}", did_you_mean(model, served, "models"))
    resource, spec = served[model]
    return stored[resource.name], spec


def deployed_models(resources: Iterable[Resource]) -> dict[str, tuple[Resource, DeploymentSpec]]:
    """Deployments by public name; of two, the first by name counts, as in the control loop."""
    served = served_models(resources).items()
    return {name: (each, DeploymentSpec.model_validate(each.spec)) for name, each in served}


def served_models(resources: Iterable[Resource]) -> dict[str, Resource]:
    """The same, for callers that read thousands of deployments and little of their specs."""
    served: dict[str, Resource] = {}
    for resource in sorted(resources, key=lambda r: r.name):
        if resource.kind == "Deployment":
            served.setdefault(resource.spec.get("model") or resource.spec["family"], resource)
    return served


def services_of(resources: Iterable[Resource]) -> dict[str, str]:
    """The feature service of each model family."""
    return {r.name: str(r.spec["service"]) for r in resources if r.kind == "ModelFamily"}


def request_fields(
    services: Mapping[str, str], library: Library, spec: DeploymentSpec
) -> dict[str, str]:
    """The fields and keys that a request for the family needs; {} if they are not known yet."""
    plan = plan_of(services, library, spec)
    return {} if plan is None else {**plan.request_columns, **plan.key_columns}


def plan_of(
    services: Mapping[str, str], library: Library, spec: DeploymentSpec
) -> ServicePlan | None:
    """The features of the family that is served, or None if they are not known yet."""
    try:
        return resolve(library, services[spec.family])
    except (KeyError, TondoError):
        return None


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
