"""The long-polling route for the audit log's change feed."""

from __future__ import annotations

import asyncio
from time import monotonic
from typing import Annotated

from fastapi import Query
from fastapi.concurrency import run_in_threadpool

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.api.routing import Caller, PlatformDep, RouteGroup
from tondo.app.governance.audit.results import ChangeFeedPage, WatchedChange
from tondo.app.governance.audit.service.log import START_TOKEN, changes_since
from tondo.app.governance.audit.service.visibility import redact_entry
from tondo.app.installation.audit_log.entries import ACCESS_KIND, REFUSED
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import Scope
from tondo.app.operations.permissions import filter_visible
from tondo.app.operations.project_lookup import subject_project_lookup

routes = RouteGroup("Administration")
_POLL_INTERVAL_S = 0.5


@routes.add("GET", "/changes", Role.VIEWER, Scope.CHOSEN)
async def changes(
    platform: PlatformDep,
    who: Caller,
    since: Annotated[str, Query(description="A resume token, `start` or `now`.")] = START_TOKEN,
    limit: Annotated[int, Query(ge=1, le=10_000)] = 1_000,
    wait: Annotated[float, Query(ge=0, le=60, description="Seconds to wait for a change.")] = 0,
) -> ChangeFeedPage:
    """Returns the changes after the ``since`` token, and a token for the next page."""
    deadline = monotonic() + wait
    while True:
        page = await run_in_threadpool(_visible_changes, platform, who, since, limit)
        if page["changes"] or monotonic() >= deadline:
            return page
        since = page["next"]
        await asyncio.sleep(_POLL_INTERVAL_S)


def _visible_changes(
    platform: Platform, identity: Identity, since: str, limit: int
) -> ChangeFeedPage:
    """Returns a page of the changes that the caller may view.

    Changes to deleted resources are visible only to callers with access to all projects.
    """
    page = changes_since(platform, since, limit)
    if not identity.may(Role.OPERATOR, ALL_PROJECTS):
        page["changes"] = [row for row in page["changes"] if not _is_refusal(row)]
    if not page["changes"] or identity.may(Role.VIEWER, ALL_PROJECTS):
        return page
    lookup_project = subject_project_lookup(platform)
    rows = filter_visible(page["changes"], identity, lambda row: lookup_project(row["subject"]))
    return {**page, "changes": [redact_entry(identity, row) for row in rows]}


def _is_refusal(row: WatchedChange) -> bool:
    """Checks whether an audit entry records a rejected request.

    Such entries may mention resources in any project.
    """
    return row["outcome"] == REFUSED or row["subject"].startswith(f"{ACCESS_KIND}/")
