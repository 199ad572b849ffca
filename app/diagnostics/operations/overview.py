"""Operations for the SLO report and the home page."""

from __future__ import annotations

from tondo.app.access.hints import hint_for
from tondo.app.access.roles import Identity, Role
from tondo.app.alerts.operations import alerts
from tondo.app.catalog.documents import document_of
from tondo.app.diagnostics.service.service_levels import service_levels, traffic
from tondo.app.installation.compose import Platform
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.permissions import Data, refuse_without, visible
from tondo.app.streams.service.overview import partitions
from tondo.app.times import written

_WAITING = ("Degraded", "Inconclusive", "Paused", "RolledBack")
"""The phases in which a deployment waits for a person."""


@operation("GET", "/home", Role.VIEWER, Scope.CHOSEN)
def home(platform: Platform, who: Identity) -> Data:
    """The overview for the engineer on call."""
    levels, counts = service_levels(platform, has_freshness=False), traffic(platform)
    deployments = visible(levels, who, lambda row: str(row["project"]))
    return {
        "at": written(platform.clock.now()),
        "needed": needed(platform, who),
        "deployments": [{**row, "traffic": counts.get(row["model"])} for row in deployments],
        "streams": visible(partitions(platform), who, lambda row: str(row["project"])),
    }


def needed(platform: Platform, who: Identity) -> list[Data]:
    """What needs attention: open alerts, what is not being checked, and deployments that wait."""
    rows = {}
    for alert in alerts(platform, who):
        if alert["ended"] is None:
            kind, _, name = alert["resource"].partition("/")
            about = {"text": alert["text"], "hint": alert["hint"], "since": alert["since"]}
            rows[alert["resource"], alert["kind"]] = {"kind": kind, "name": name, **about}
    named = {resource for resource, _ in rows}
    with platform.catalog() as catalog:
        waiting = catalog.in_phase("Deployment", *_WAITING)
    for stored in waiting:
        resource = stored.resource
        if resource.address not in named and who.may(Role.VIEWER, resource.project):
            conditions = document_of(stored)["status"]["conditions"]
            ready: Data = next((each for each in conditions if each["type"] == "Ready"), {})
            hint = hint_for(who, ready.get("hint", ""), resource.project)
            about = {"text": ready.get("message", ""), "hint": hint}
            since = ready.get("lastTransitionTime")
            row = {"kind": resource.kind, "name": resource.name, **about, "since": since}
            rows[resource.address, ""] = row
    return list(rows.values())


@operation("GET", "/slo", Role.VIEWER, Scope.CHOSEN)
def slo(platform: Platform, who: Identity, project: str = "") -> list[Data]:
    """What deployments promise, what was measured, and the error budget left."""
    if project:
        refuse_without(who, Role.VIEWER, project)
    return visible(service_levels(platform, project), who, lambda row: str(row["project"]))
