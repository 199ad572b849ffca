"""A quota belongs to the operators, but the members of the projects that it limits can read it."""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase

from tondo.app.access.roles import EVERYWHERE, Identity
from tondo.app.catalog.kinds import kind_of
from tondo.app.catalog.resources import Resource
from tondo.app.installation.compose import Platform


def limited_projects(who: Identity, resource: Resource) -> frozenset[str]:
    """The caller's projects that a resource limits, if it is a quota."""
    if resource.kind != "Quota" or EVERYWHERE in who.roles:
        return frozenset()
    return frozenset(each for each in who.roles if fnmatchcase(each, resource.spec["given"]))


def limited_by_path(platform: Platform, who: Identity, path: Mapping[str, str]) -> frozenset[str]:
    """The ``limited_projects`` of the resource that a path of the API names."""
    if "name" not in path or kind_of(path["kind"]) != "Quota":
        return frozenset()
    with platform.catalog() as catalog:
        stored = catalog.find("Quota", path["name"])
    return frozenset() if stored is None else limited_projects(who, stored.resource)
