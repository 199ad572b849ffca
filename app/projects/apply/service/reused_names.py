"""Keeps the data and keys of a deleted project from passing to a new team with the same name."""

from __future__ import annotations

from collections.abc import Iterable

from tondo.app.catalog.resources import Resource
from tondo.app.errors import Conflict
from tondo.app.installation.stores.metadata import MetadataStores

_TEAM_FIELDS = ("owner", "members")
_KINDS_WITH_DATA = ("ModelFamily", "Source")


def check_reused_names(platform: MetadataStores, resources: Iterable[Resource]) -> None:
    """Raises Conflict if a new project has the name of a deleted one, but not its team."""
    for project in (each for each in resources if each.kind == "Project"):
        with platform.catalog() as catalog:
            if catalog.find("Project", project.name) is not None:
                continue
            events = catalog.events("Project", project.name)
            deleted = events[-1].was if events else None
            if deleted is None or _team(deleted) == _team(project):
                continue
            has_data = any(
                each.project == project.name
                for kind in _KINDS_WITH_DATA
                for each in (*catalog.resources(kind), *catalog.replaced(kind))
            )
        keys = platform.keys().list()
        if has_data or any(project.name in (key.project, *key.projects) for key in keys):
            raise Conflict(
                f"a deleted project named {project.name} had another owner or other members, and "
                "its data and keys would pass to this one",
                "Choose another name. To take it over, restore it first: "
                f"tondo undo Project/{project.name}",
            )


def _team(project: Resource) -> list[object]:
    return [project.owner, *(project.spec.get(name) or None for name in _TEAM_FIELDS)]
