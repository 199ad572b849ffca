"""Grants project members read access to the quotas that apply to their projects."""

from __future__ import annotations

from collections.abc import Mapping
from fnmatch import fnmatchcase

from tondo.app.access.roles import ALL_PROJECTS, Identity
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.resources import Resource
from tondo.app.installation.stores.metadata import MetadataStores


def projects_under_quota(identity: Identity, resource: Resource) -> frozenset[str]:
    """Returns the caller's projects covered by a quota; empty if ``resource`` is not a quota."""
    if resource.kind != "Quota" or ALL_PROJECTS in identity.roles:
        return frozenset()
    return frozenset(
        project for project in identity.roles if fnmatchcase(project, resource.spec["given"])
    )


def quota_projects_in_path(
    platform: MetadataStores, identity: Identity, path_params: Mapping[str, str]
) -> frozenset[str]:
    """Returns the caller's projects covered by the quota that a request path references."""
    if "name" not in path_params or parse_kind(path_params["kind"]) != "Quota":
        return frozenset()
    with platform.catalog() as catalog:
        stored_quota = catalog.find("Quota", path_params["name"])
    return (
        frozenset()
        if stored_quota is None
        else projects_under_quota(identity, stored_quota.resource)
    )
