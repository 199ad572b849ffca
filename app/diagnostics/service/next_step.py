"""Suggests the next command for an installation, and an example of a prediction."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from tondo.app.access.hints import can_follow
from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.catalog.resources import Resource
from tondo.app.catalog.specs import CHAMPION, DeploymentSpec
from tondo.app.catalog.store import Catalog
from tondo.app.data.service.online import unmaterialized_views
from tondo.app.deployments.service.examples import example_of, predict_command
from tondo.app.installation.compose import Platform
from tondo.features.definitions.library import Library, resolve
from tondo.training.gallery import Gallery, aliases_of

if TYPE_CHECKING:
    from tondo.features.online.store import OnlineStore


_OPERATOR = Identity("", {EVERYWHERE: Role.OPERATOR})


def next_command(platform: Platform, who: Identity = _OPERATOR) -> str | None:
    """Suggests the next command toward serving a model in the caller's projects.

    None if there is none to suggest, or if the caller may not run it.
    """
    with platform.catalog() as catalog, platform.gallery() as gallery:
        command, project = next(_commands(platform, catalog, gallery, who), ("", ""))
    return command if command and can_follow(who, command, project) else None


def _commands(
    platform: Platform, catalog: Catalog, gallery: Gallery, who: Identity
) -> Iterator[tuple[str, str]]:
    """Yields the remaining (command, project) steps in order; later ones depend on the first."""

    def visible(kind: str) -> list[Resource]:
        resources = (stored.resource for stored in catalog.list(kind))
        return [each for each in resources if who.may(Role.VIEWER, each.project)]

    families = {each.name: each.project for each in visible("ModelFamily")}
    projects = (stored.resource.name for stored in catalog.list("Project"))
    if not (families or any(who.may(Role.VIEWER, project) for project in projects)):
        yield "tondo apply PROJECT", ""
    library = platform.library()
    tables = platform.lake().tables() if platform.has_lake else ()
    sources = {each.name: each.project for each in visible("Source")}
    for source in library.sources():
        is_empty = source.table not in tables and source.stream is None and source.at is None
        if is_empty and source.name in sources:
            yield f"tondo features ingest {source.name} FILE", sources[source.name]
    if platform.cluster() is None:
        yield "tondo up", ""
    for family, project in families.items():
        versions = gallery.list(family)
        if not versions:
            promote = " --promote" if who.may(Role.OWNER, project) else ""
            yield f"tondo train {family}{promote}", project
        elif CHAMPION not in aliases_of(gallery.history(family)):
            yield f"tondo models promote {versions[-1].name}", project
    views = {each.name: each.project for each in visible("FeatureView")}
    for family in families:
        service = gallery.get(family, CHAMPION).service
        for view in views_to_materialize(platform.online(), library, service):
            # A view that another project shares can only be materialized there.
            yield f"tondo features materialize {view}", views.get(view, EVERYWHERE)
    for deployment in visible("Deployment"):
        spec = DeploymentSpec.model_validate(deployment.spec)
        version = gallery.get(spec.family, spec.reference)
        request = example_of(platform, version, spec.part)
        yield predict_command(spec.served_as, request), deployment.project


def views_to_materialize(online: OnlineStore, library: Library, service: str) -> list[str]:
    """The views of a service that are not in the online store."""
    return unmaterialized_views(online, resolve(library, service))
