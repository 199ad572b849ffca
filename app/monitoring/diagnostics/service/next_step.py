"""Suggests the next command to run, from applying a project to requesting a prediction."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from tondo.app.access.hints import can_run_commands
from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.catalog.store import Catalog
from tondo.app.data.features import unmaterialized_views
from tondo.app.installation.compose import Platform
from tondo.app.serving.deployments import build_example_request, predict_command
from tondo.features.definitions.library import Library, resolve
from tondo.training.gallery import Gallery, aliases_of

if TYPE_CHECKING:
    from tondo.features.online.store import OnlineStore


_OPERATOR = Identity("", {ALL_PROJECTS: Role.OPERATOR})


def next_command(platform: Platform, who: Identity = _OPERATOR) -> str | None:
    """Suggests the next command needed to serve a model in the caller's projects.

    Returns None if no step remains or the caller lacks permission to run it.
    """
    with platform.catalog() as catalog, platform.gallery() as registry:
        command, project = next(_remaining_steps(platform, catalog, registry, who), ("", ""))
    return command if command and can_run_commands(who, command, project) else None


def _remaining_steps(
    platform: Platform, catalog: Catalog, registry: Gallery, caller: Identity
) -> Iterator[tuple[str, str]]:
    """Yields the remaining setup steps as (command, project) pairs.

    Each step assumes that the previous ones are complete, so callers should take only the first.
    """

    def visible_resources(kind: str) -> list[Resource]:
        return [each for each in catalog.resources(kind) if caller.may(Role.VIEWER, each.project)]

    family_projects = {
        resource.name: resource.project for resource in visible_resources("ModelFamily")
    }
    projects = (stored.resource.name for stored in catalog.list("Project"))
    if not (family_projects or any(caller.may(Role.VIEWER, project) for project in projects)):
        yield "tondo apply PROJECT", ""
    library = platform.library()
    tables = platform.lake().tables() if platform.has_lake else ()
    source_projects = {resource.name: resource.project for resource in visible_resources("Source")}
    for source in library.sources():
        is_empty = source.table not in tables and source.stream is None and source.at is None
        if is_empty and source.name in source_projects:
            command = f"derive {source.name}" if source.derived else f"ingest {source.name} FILE"
            yield f"tondo features {command}", source_projects[source.name]
    if platform.cluster() is None:
        yield "tondo up", ""
    for family, project in family_projects.items():
        versions = registry.list(family)
        if not versions:
            promote_flag = " --promote" if caller.may(Role.OWNER, project) else ""
            yield f"tondo train {family}{promote_flag}", project
        elif CHAMPION not in aliases_of(registry.history(family)):
            yield f"tondo models promote {versions[-1].name}", project
    views = {resource.name: resource.project for resource in visible_resources("FeatureView")}
    for family in family_projects:
        service = registry.get(family, CHAMPION).service
        for view in views_to_materialize(platform.online(), library, service):
            # A view that another project shares can only be materialized there.
            yield f"tondo features materialize {view}", views.get(view, ALL_PROJECTS)
    for deployment in visible_resources("Deployment"):
        spec = DeploymentSpec.model_validate(deployment.spec)
        version = registry.get(spec.family, spec.reference)
        request = build_example_request(platform, caller, version, spec.part)
        yield predict_command(spec.served_name, request), deployment.project


def views_to_materialize(online_store: OnlineStore, library: Library, service: str) -> list[str]:
    """Returns the names of a feature service's views that have not been materialized."""
    return unmaterialized_views(online_store, resolve(library, service))
