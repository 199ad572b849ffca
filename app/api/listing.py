"""Pages of resources, for callers who may not see all projects."""

from __future__ import annotations

from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.resources import Stored
from tondo.app.installation.compose import Platform


def page_of(
    platform: Platform, who: Identity, *kinds: str, limit: int, after: str = "", named: str = ""
) -> tuple[list[Stored], str]:
    """The resources that follow the address ``after``; see ``Catalog.page``.

    Also returns the address after which the next page begins, or nothing if this is the last.
    """
    found = list[Stored]()
    with platform.catalog() as catalog:
        while len(found) <= limit:
            read = catalog.page(*kinds, limit=limit + 1, after=after, named=named)
            found += [each for each in read if who.may(Role.VIEWER, each.resource.project)]
            if len(read) <= limit:
                break
            after = read[-1].resource.address
    return found[:limit], found[limit - 1].resource.address if len(found) > limit else ""
