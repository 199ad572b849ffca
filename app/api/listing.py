"""Paginates resources, filtered by the caller's project access."""

from __future__ import annotations

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.resources import StoredResource
from tondo.app.installation.compose import Platform


def list_resource_page(
    platform: Platform,
    identity: Identity,
    *kinds: str,
    limit: int,
    after: str = "",
    named: str = "",
) -> tuple[list[StoredResource], str]:
    """Returns one page of the resources that the caller may view, and the next cursor.

    The cursor is "" on the last page. See ``Catalog.page`` for ``after`` and ``named``.
    """
    resources = list[StoredResource]()
    with platform.catalog() as catalog:
        while len(resources) <= limit:
            batch = catalog.list_page(*kinds, limit=limit + 1, after=after, named=named)
            resources += [
                entry for entry in batch if identity.may(Role.VIEWER, entry.resource.project)
            ]
            if len(batch) <= limit:
                break
            after = batch[-1].resource.address
    return resources[:limit], resources[limit - 1].resource.address if len(
        resources
    ) > limit else ""
