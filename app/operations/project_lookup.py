"""Resolves a request's path parameters to the projects that they belong to."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import cache
from typing import Any

from tondo.app.catalog.chains import chains_by_model_name
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.namespaces import VIEW
from tondo.app.catalog.resources import Resource
from tondo.app.errors import TondoError
from tondo.app.installation.audit_log.record import MLFLOW_KIND
from tondo.app.installation.compose import Platform
from tondo.app.installation.run_lookup import find_stored_run
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.operations.route import ESCAPED_SLASH
from tondo.training.gallery import read_reference

ProjectLookup = Callable[[Platform, Mapping[str, str]], str]


def projects_in_path(platform: Platform, path_params: Mapping[str, str]) -> frozenset[str]:
    """Returns the projects that own the resources in a request path.

    Raises NotFound if a resource does not exist.
    """
    return frozenset(
        PROJECT_LOOKUPS[name](platform, path_params)
        for name in path_params
        if name in PROJECT_LOOKUPS
    )


def describe_path_subject(path_params: Mapping[str, str]) -> tuple[str, str]:
    """Returns the kind and name of the resource in a path, for error messages."""
    if "kind" in path_params:
        return parse_kind(path_params["kind"]), path_params["name"]
    arguments = [name for name in path_params if name in PROJECT_LOOKUPS]
    nouns = (_NOUN_BY_PARAMETER.get(name, name.capitalize()) for name in arguments)
    return next(nouns, ""), '" or "'.join(dict.fromkeys(path_params[name] for name in arguments))


def projects_by_family(platform: MetadataStores) -> Mapping[str, str]:
    """Maps each model family to its project."""
    with platform.catalog() as catalog:
        return {family.name: family.project for family in catalog.resources("ModelFamily")}


def subject_project_lookup(platform: MetadataStores) -> Callable[[str], str]:
    """Returns a function that maps an audit subject to its project, or to "" if deleted."""

    @cache
    def find_project(subject: str) -> str:
        kind, _, name = subject.partition("/")
        if kind == MLFLOW_KIND:
            return name.partition("/")[0]
        with platform.catalog() as catalog:
            stored_resource = catalog.find(kind, name)
        if stored_resource is None:
            return family_project(platform, subject.partition("@")[0].partition(":")[0])
        return _find_project(platform, stored_resource.resource)

    return find_project


def family_project(platform: MetadataStores, family: str) -> str:
    """Returns a model family's project, or "" if the family was never applied."""
    with platform.catalog() as catalog:
        stored_family = catalog.find("ModelFamily", family)
    return "" if stored_family is None else stored_family.resource.project


def model_project(platform: MetadataStores, name: str) -> str:
    """Returns the project of a model family, or of the chain with this public name, or ""."""
    if project := family_project(platform, name):
        return project
    with platform.catalog() as catalog:
        chain = chains_by_model_name(catalog.resources("Chain")).get(name)
    return chain.project if chain else ""


def resource_project(resource: Resource, family_projects: Mapping[str, str]) -> str:
    """Returns a resource's project. A run defaults to its model family's project."""
    if resource.kind == "Run":
        return resource.project or family_projects.get(resource.spec["model"], "")
    return resource.name if resource.kind == "Project" else resource.project


def _find_project(platform: MetadataStores, resource: Resource) -> str:
    """Returns a resource's project without loading every model family."""
    model = resource.spec["model"] if resource.kind == "Run" else ""
    return resource_project(resource, {model: family_project(platform, model)} if model else {})


def _resource_lookup(kind: str, argument: str) -> ProjectLookup:
    return lambda platform, path: _find_resource_project(platform, kind, path[argument])


def _find_resource_project(platform: MetadataStores, kind: str, name: str) -> str:
    """Returns a resource's project. Also finds deleted resources, which can be restored."""
    with platform.catalog() as catalog:
        stored_resource = catalog.find(kind, name)
        events = () if stored_resource else catalog.events(kind, name)
        deleted_resource = events[-1].was if events else None
        resource = deleted_resource or (stored_resource or catalog.get(kind, name)).resource
    return _find_project(platform, resource)


def _find_view_project(platform: MetadataStores, name: str) -> str:
    """Returns the project that owns the feature view or request view with this name."""
    with platform.catalog() as catalog:
        is_feature_view = catalog.find("RequestView", name) is None
    return _find_resource_project(
        platform, "FeatureView" if is_feature_view else "RequestView", name
    )


def _family_lookup(argument: str) -> ProjectLookup:
    """Returns a function that finds the project owning the model in path parameter ``argument``."""
    return lambda platform, path: model_project(platform, read_reference(path[argument])[0])


def resolve_path_names(platform: MetadataStores, path_params: Mapping[str, str]) -> dict[str, str]:
    """Resolves the resource names in a request path to their globally unique stored names."""
    kinds = (
        _KIND_BY_PARAMETER
        if "kind" not in path_params
        else {**_KIND_BY_PARAMETER, "name": parse_kind(path_params["kind"])}
    )
    path_kinds = {name: kind for name, kind in kinds.items() if name in path_params}
    return {
        name: platform.resolve_name(kind, path_params[name].replace(ESCAPED_SLASH, "/"))
        for name, kind in path_kinds.items()
    }


_KIND_BY_PARAMETER: Mapping[str, str] = {
    "adapter": "Adapter",
    "deployment": "Deployment",
    "experiment": "Experiment",
    "family": "ModelFamily",
    "monitor": "Monitor",
    "schedule": "Schedule",
    "service": "FeatureService",
    "source": "Source",
    "view": VIEW,
}
"""The resource kind of each path parameter that names a project resource."""

_NOUN_BY_PARAMETER = {
    "family": "Model",
    "other": "Model",
    "reference": "Model",
    "service": "Feature service",
}

PROJECT_LOOKUPS: Mapping[str, ProjectLookup] = {
    "adapter": _resource_lookup("Adapter", "adapter"),
    "deployment": _resource_lookup("Deployment", "deployment"),
    "experiment": _resource_lookup("Experiment", "experiment"),
    "family": _family_lookup("family"),
    "monitor": _resource_lookup("Monitor", "monitor"),
    "name": lambda platform, path: _find_resource_project(
        platform, parse_kind(path["kind"]), path["name"]
    ),
    "other": _family_lookup("other"),
    "reference": _family_lookup("reference"),
    "run": lambda platform, path: _find_project(
        platform, find_stored_run(platform, path["run"]).resource
    ),
    "schedule": _resource_lookup("Schedule", "schedule"),
    "service": _resource_lookup("FeatureService", "service"),
    "source": _resource_lookup("Source", "source"),
    "view": lambda platform, path: _find_view_project(platform, path["view"]),
}
"""The project lookup function for each path parameter that names a resource."""


def find_project_spec(
    platform: Platform, path_params: Mapping[str, str], body: object
) -> Mapping[str, Any]:
    """Returns the applied spec of the project whose resource a request names, or {}."""
    with suppress(TondoError), platform.catalog() as catalog:
        if service := getattr(body, "service", "") or getattr(body, "features", ""):
            path_params = {"service": platform.resolve_name("FeatureService", service)}
        for name in sorted(projects_in_path(platform, path_params)):
            if project := catalog.find("Project", name):
                return project.resource.spec
    return {}
