"""Looks up deployed models by their public names, with their feature services and policies."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping

from tondo.app.catalog.resources import Resource, StoredResource
from tondo.app.catalog.specs import DeploymentSpec, ProjectSpec
from tondo.app.catalog.store import Catalog
from tondo.app.errors import NotFound, TondoError
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.durations import MILLISECOND
from tondo.features.values.naming import did_you_mean
from tondo.serving.inputs.policy import ServingPolicy


def serving_policies(
    resources: Iterable[Resource], waiting_models: Collection[str] = ()
) -> tuple[ServingPolicy, ...]:
    """Returns the serving policies of models with non-default settings, sorted by name.

    ``waiting_models`` lists models that have no version to serve yet. They are always included,
    so that replicas know they exist.
    """
    resources = list(resources)
    projects = project_specs(resources)
    policies = (
        ServingPolicy(
            model=model,
            family=spec.family,
            tier=projects[resource.project].tier,
            deadline_us=spec.deadline or 0,
            fallback=spec.fallback.model,
            constant=spec.fallback.constant,
            late_us=int(projects[resource.project].slo.p99_ms * MILLISECOND),
            needs_gpu=spec.needs_gpu,
            scales_to_zero=spec.min_replicas == 0,
        )
        for model, (resource, spec) in sorted(deployed_models(resources).items())
    )
    return tuple(
        policy for policy in policies if not policy.is_default or policy.model in waiting_models
    )


def project_specs(resources: Iterable[Resource]) -> Mapping[str, ProjectSpec]:
    """Returns project specs by name, with defaults for projects that were never applied."""
    specs = {r.name: ProjectSpec.model_validate(r.spec) for r in resources if r.kind == "Project"}
    return defaultdict(ProjectSpec, specs)


def uses_as_fallback(other: Resource, resource: Resource) -> bool:
    """Returns whether deployment ``other`` uses ``resource``'s model as its fallback."""
    if not other.kind == resource.kind == "Deployment" or other.name == resource.name:
        return False
    fallback = DeploymentSpec.model_validate(other.spec).fallback.model
    return bool(fallback) and fallback == DeploymentSpec.model_validate(resource.spec).served_name


def deployment_of(model: str, catalog: Catalog) -> tuple[StoredResource, DeploymentSpec]:
    """Returns the deployment that serves a model, or raises NotFound with similar names."""
    stored = catalog.get("Deployment", deployment_name(model, catalog))
    return stored, DeploymentSpec.model_validate(stored.resource.spec)


def deployment_name(model: str, catalog: Catalog) -> str:
    """Like ``deployment_of``, but returns only the name."""
    deployments = catalog.reuse(["Deployment"], _index_deployments)
    if model not in deployments:
        raise NotFound(
            f"no deployment serves {model!r}", did_you_mean(model, deployments, "models")
        )
    return deployments[model].name


def _index_deployments(catalog: Catalog) -> dict[str, Resource]:
    return served_models(catalog.resources("Deployment"))


def deployed_models(resources: Iterable[Resource]) -> dict[str, tuple[Resource, DeploymentSpec]]:
    """Maps each served model name to its deployment and parsed spec.

    If several deployments serve the same name, the first in alphabetical order wins.
    """
    deployments_by_model = served_models(resources).items()
    return {
        name: (deployment, DeploymentSpec.model_validate(deployment.spec))
        for name, deployment in deployments_by_model
    }


def served_models(resources: Iterable[Resource]) -> dict[str, Resource]:
    """Maps each served model name to its deployment. Skips spec parsing for speed."""
    deployments_by_model: dict[str, Resource] = {}
    for resource in sorted(resources, key=lambda r: r.name):
        if resource.kind == "Deployment":
            deployments_by_model.setdefault(
                resource.spec.get("model") or resource.spec["family"], resource
            )
    return deployments_by_model


def services_by_family(resources: Iterable[Resource]) -> dict[str, str]:
    """Maps each model family name to its feature service name."""
    return {r.name: str(r.spec["service"]) for r in resources if r.kind == "ModelFamily"}


def request_fields(
    services: Mapping[str, str], library: Library, spec: DeploymentSpec
) -> dict[str, str]:
    """Returns a deployment's required request fields and entity keys, or {} if unknown."""
    plan = deployment_feature_plan(services, library, spec)
    return {} if plan is None else {**plan.request_columns, **plan.key_columns}


def deployment_feature_plan(
    services: Mapping[str, str], library: Library, spec: DeploymentSpec
) -> ServicePlan | None:
    """Returns the feature plan of a deployment's model family, or None if it is not known yet."""
    try:
        return resolve(library, services[spec.family])
    except KeyError, TondoError:
        return None


def label_delay(family: Resource | None) -> int:
    """Returns the time (µs) from a prediction until its label is complete, or 0 if undeclared."""
    return int(family.spec.get("label_delay", 0)) if family else 0
