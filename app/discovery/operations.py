"""Features and what they are made of: found and described."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Annotated

from pydantic import Field

from tondo.app.access.roles import EVERYWHERE, Identity, Role
from tondo.app.data.service.statistics import described
from tondo.app.discovery.service.describe import describe as describe_in
from tondo.app.discovery.service.graph import addresses_of
from tondo.app.discovery.service.index import Filters
from tondo.app.discovery.service.search import applied_features, search_in
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.permissions import Data, not_found, of_caller
from tondo.app.operations.subjects import homes_in

_ABOUT = ("ref", "view", "service", "column", "model", "source")
"""Which field of a description names the thing; a description may have several."""


@operation("GET", "/features", Role.VIEWER, Scope.CHOSEN)
def search_features(
    platform: Platform,
    who: Identity,
    text: Annotated[str, Field(description="Words that must all be there.")] = "",
    owner: str | None = None,
    tag: str | None = None,
    entity: str | None = None,
    source: str | None = None,
    deprecated: bool | None = None,
    offset: Annotated[int, Field(ge=0)] = 0,
    limit: Annotated[int, Field(ge=1, le=10_000)] = 100,
) -> Data:
    """The features that match, the best first, and how many there are."""
    filters = Filters(owner, tag, entity, source, deprecated)
    with applied_features(platform) as known:
        if who.may(Role.VIEWER, EVERYWHERE):
            return search_in(known, text, filters, limit, offset)
        matches = search_in(known, text, filters)
    projects = _views(platform)
    rows = [
        row for row in matches["features"] if who.may(Role.VIEWER, projects.get(row["view"], ""))
    ]
    shown = rows[offset : offset + limit]
    return {"features": shown, "total": len(rows), "meant": "", "remarks": []}


@operation("GET", "/description", Role.VIEWER, Scope.CHOSEN)
def describe(
    platform: Platform,
    who: Identity,
    of: Annotated[str, Field(description="As for `tondo features describe`.")],
) -> Data:
    """Everything about a view, feature, service, source, column or model, and who uses it.

    ``usersElsewhere`` counts users in projects that the caller may not see.
    """
    try:
        with applied_features(platform) as known:
            description = describe_in(known, of_caller(platform, who).thing_called(of))
    except NotFound:
        if who.may(Role.VIEWER, EVERYWHERE):
            raise
        description = {}
    kind = next((name for name in _ABOUT if name in description), "")
    thing = "feature" if kind in ("ref", "view") else kind
    if not kind or not sees(platform, who)(f"{thing}/{description[kind]}"):
        raise not_found("", of)
    return with_own_users(platform, who, described(platform, description))


def sees(platform: Platform, who: Identity) -> Callable[[str], bool]:
    """Whether a caller may see a thing, which is named as in lineage."""
    home = homes_in(platform)

    def is_seen(thing: str) -> bool:
        addresses = addresses_of(thing)
        project = next(filter(None, map(home, addresses)), "")
        return not addresses or who.may(Role.VIEWER, project)

    return is_seen


def with_own_users(platform: Platform, who: Identity, description: Data) -> Data:
    """A description without users in projects that the caller may not see, which are counted."""
    is_seen, hidden = sees(platform, who), 0
    for name in ("services", "models", "deployments"):
        users = description.get(name, [])
        named = [(each["name"] if isinstance(each, dict) else each, each) for each in users]
        seen = [each for user, each in named if is_seen(f"{name.removesuffix('s')}/{user}")]
        hidden += len(users) - len(seen)
        description = {**description, **({name: seen} if name in description else {})}
    return {**description, "usersElsewhere": hidden}


def _views(platform: Platform) -> Mapping[str, str]:
    """The project of each view."""
    with platform.catalog() as catalog:
        views = catalog.resources("FeatureView", "RequestView")
    return {each.name: each.project for each in views}
