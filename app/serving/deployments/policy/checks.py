"""Checks fallbacks, rollouts and experiments before they are applied."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.served_models import (
    deployed_models,
    deployment_feature_plan,
    project_specs,
    request_fields,
    services_by_family,
)
from tondo.app.catalog.specs import DeploymentSpec, ProjectSpec
from tondo.app.errors import DefinitionError
from tondo.app.serving.deployments.policy.label_delays import check_experiment_delays
from tondo.app.serving.deployments.policy.rollout import build_stages
from tondo.features.definitions.library import Library
from tondo.features.findings import Finding
from tondo.features.values.naming import did_you_mean
from tondo.serving.arms.split import CANARY, SHADOW
from tondo.serving.capacity.node_pools import RESERVED_POOL


def check_fallbacks(resources: Sequence[Resource], library: Library) -> None:
    """Raises DefinitionError for a fallback that cannot substitute for its model.

    A fallback must be deployed, need no extra request fields, and have the same output type.
    """
    deployments = deployed_models(resources)
    families = {r.name: r.spec for r in resources if r.kind == "ModelFamily"}
    services = services_by_family(resources)
    output_kinds = {name: family.get("answer", "") for name, family in families.items()}
    for model, (resource, spec) in deployments.items():
        fallback = spec.fallback.model
        kind = output_kinds.get(spec.family, "")
        if kind and spec.fallback.constant is not None:
            raise DefinitionError(
                f"{resource.address} falls back to a constant, but {spec.family} returns {kind}",
                "Use a fallback model with the same output type instead.",
            )
        if not fallback:
            continue
        prefix = f"{resource.address} falls back to {fallback!r}"
        if fallback == model:
            raise DefinitionError(
                f"{prefix}, but a model cannot fall back to itself",
                "Use another model or a constant.",
            )
        if fallback not in deployments:
            hint = did_you_mean(fallback, [name for name in deployments if name != model], "models")
            raise DefinitionError(f"{prefix}, but no deployment serves that model", hint)
        fallback_spec = deployments[fallback][1]
        fallback_kind = (
            "embedding" if fallback_spec.part else output_kinds.get(fallback_spec.family, "")
        )
        if fallback_kind != kind:
            raise DefinitionError(
                f"{prefix}, which returns {fallback_kind or 'a scalar'}, not {kind or 'a scalar'}",
                "Choose a fallback with the same output type.",
            )
        fields = request_fields(services, library, spec)
        fallback_fields = request_fields(services, library, fallback_spec)
        extra_fields = sorted(
            name for name, kind in fallback_fields.items() if fields.get(name) != kind
        )
        if extra_fields and fields:
            raise DefinitionError(
                f"{prefix}, which needs request fields that {model!r} does not: "
                f"{', '.join(extra_fields)}",
                "Choose a fallback that uses only the primary model's request fields and keys.",
            )


STRICT_TIER = 1
"""The tier in which rollouts require both a shadow stage and a canary stage."""


def check_rollouts(resources: Sequence[Resource], library: Library) -> None:
    """Raises DefinitionError if a rollout splits on unknown fields or lacks a required stage."""
    strict_projects, services = _strict_projects(resources), services_by_family(resources)
    for resource in resources:
        if resource.kind != "Deployment":
            continue
        spec = DeploymentSpec.model_validate(resource.spec)
        if spec.rollout is None:
            continue
        if spec.rollout.by:
            fields = request_fields(services, library, spec)
            _check_split_fields(resource, "rollout.by", spec.rollout.by, fields)
        arms = {stage.arm for stage in build_stages(spec.rollout)}
        if resource.project in strict_projects and arms != {SHADOW, CANARY}:
            raise DefinitionError(
                f"{resource.address} is in tier {STRICT_TIER}, but its rollout has no "
                f"{'shadow stage' if SHADOW not in arms else 'step below 100%'}",
                "Set rollout.shadow and rollout.steps.",
            )


def check_experiments(resources: Sequence[Resource], library: Library) -> None:
    """Raises DefinitionError if an experiment splits on unknown fields or has no key.

    Without a key, the same customer could get a different version on each request. Its durations
    must also fit the model's label.
    """
    check_experiment_delays(resources)
    services, deployments = services_by_family(resources), deployed_models(resources)
    for resource in resources:
        if resource.kind != "Experiment" or resource.spec["model"] not in deployments:
            continue
        _, spec = deployments[resource.spec["model"]]
        plan, split_fields = deployment_feature_plan(services, library, spec), resource.spec["by"]
        if plan is None:
            continue
        if not split_fields and not plan.key_columns:
            raise DefinitionError(
                f"{resource.address}: requests for {resource.spec['model']} have no key "
                "to split traffic by",
                "Set 'by' to the request fields that identify a customer.",
            )
        _check_split_fields(
            resource, "by", split_fields, {**plan.key_columns, **plan.request_columns}
        )


def missing_rollout_warnings(
    resources: Sequence[Resource], changed_addresses: Collection[str]
) -> Iterator[Finding]:
    """Yields a warning for each changed tier 1 deployment that has no rollout."""
    strict_projects = _strict_projects(resources)
    for resource in resources:
        if resource.kind != "Deployment" or not {resource.address} & set(changed_addresses):
            continue
        if resource.project in strict_projects and not resource.spec.get("rollout"):
            yield Finding(
                "deployment-risk",
                f"{resource.address} is in tier {STRICT_TIER} without a rollout: "
                "new versions will receive all traffic immediately",
                subject=resource.address,
            )


def check_node_pools(resources: Sequence[Resource]) -> None:
    """Raises DefinitionError if a deployment outside tier 1 requests the reserved nodes."""
    strict_projects = _strict_projects(resources)
    for resource in resources:
        if (
            resource.kind == "Deployment"
            and resource.spec.get("node_pool") == RESERVED_POOL
            and resource.project not in strict_projects
        ):
            raise DefinitionError(
                f"{resource.address} uses the node pool {RESERVED_POOL}, "
                f"but project {resource.project} is not in tier {STRICT_TIER}",
                "Remove node_pool, or choose another pool.",
            )


def unused_gpu_warnings(
    resources: Sequence[Resource], changed_addresses: Collection[str]
) -> Iterator[Finding]:
    """Yields a warning for each changed deployment that gets its GPUs only under high load."""
    for resource in resources:
        is_changed = resource.kind == "Deployment" and resource.address in changed_addresses
        if is_changed and resource.spec.get("gpus") and resource.spec["replicas"] == "auto":
            yield Finding(
                "deployment-risk",
                f"{resource.address} runs on shared CPUs until its load is high",
                "To always use a GPU, set replicas: own",
                subject=resource.address,
            )


def single_gpu_replica_warnings(
    resources: Sequence[Resource], changed_addresses: Collection[str]
) -> Iterator[Finding]:
    """Yields a warning for each tier 1 or 2 GPU deployment that a change leaves without a spare."""
    projects = project_specs(resources)
    for resource in (r for r in resources if r.kind == "Deployment" and r.spec.get("gpus")):
        addresses, tier = (
            (resource.address, f"Project/{resource.project}"),
            projects[resource.project].tier,
        )
        if tier > 2 or not any(address in changed_addresses for address in addresses):
            continue
        limits = DeploymentSpec.model_validate(resource.spec).replica_limits
        if limits.minimum is not None and limits.minimum < 2:
            maximum = " and max_replicas: 2" if resource.spec.get("max_replicas") == 1 else ""
            yield Finding(
                "deployment-risk",
                f"{resource.address} is in tier {tier}, but may run on a single GPU replica",
                f"To survive its loss, set min_replicas: 2{maximum}",
                subject=resource.address,
            )


def _strict_projects(resources: Sequence[Resource]) -> set[str]:
    """Returns the names of the tier 1 projects."""
    projects = (r for r in resources if r.kind == "Project")
    return {r.name for r in projects if ProjectSpec.model_validate(r.spec).tier == STRICT_TIER}


def _check_split_fields(
    resource: Resource, field: str, split_fields: Sequence[str], fields: Mapping[str, str]
) -> None:
    for name in split_fields:
        if fields and name not in fields:
            raise DefinitionError(
                f"{resource.address}: requests have no field {name!r} ({field})",
                did_you_mean(name, fields, "fields"),
            )
