"""Grants project members read access to the quotas that apply to their projects."""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase

from tondo.app.access.roles import EVERYWHERE, Identity
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.resources import Resource
from tondo.app.installation.compose import Platform


def projects_under_quota(who: Identity, resource: Resource) -> frozenset[str]:
    """Returns the caller's projects covered by a quota; empty if ``resource`` is not a quota."""
    if resource.kind != "Quota" or EVERYWHERE in who.roles:
        return frozenset()
    return frozenset(each for each in who.roles if fnmatchcase(each, resource.spec["given"]))


def quota_projects_in_path(
    platform: Platform, who: Identity, path: Mapping[str, str]
) -> frozenset[str]:
    """Returns the caller's projects covered by the quota that a request path references."""
    if "name" not in path or parse_kind(path["kind"]) != "Quota":
        return frozenset()
    with platform.catalog() as catalog:
        stored = catalog.find("Quota", path["name"])
    return frozenset() if stored is None else projects_under_quota(who, stored.resource)
