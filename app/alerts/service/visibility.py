"""Selects the alerts of a caller's projects."""

from __future__ import annotations

from tondo.app.access.hints import hint_for
from tondo.app.access.roles import Identity, Role
from tondo.app.alerts.results import ListedAlert
from tondo.app.alerts.service.alerting import list_alerts
from tondo.app.alerts.service.owners import former_projects
from tondo.app.alerts.service.unchecked import outage_rows, unchecked_rows
from tondo.app.installation.compose import Platform
from tondo.app.operations.project_lookup import subject_project_lookup


def visible_alerts(platform: Platform, who: Identity) -> list[ListedAlert]:
    """Returns the alerts that a caller can view, preceded by any gaps in alert coverage."""
    home, recorded = subject_project_lookup(platform), list_alerts(platform.home, platform.clock)

    def may_see(address: str) -> bool:
        return who.may(Role.VIEWER, home(address))

    with platform.catalog() as catalog:
        former = {row["id"]: former_projects(catalog, row) for row in recorded}

    def projects(row: ListedAlert) -> list[str]:
        return former.get(row["id"]) or [home(row["resource"])]

    rows = [
        *unchecked_rows(platform, may_see),
        *outage_rows(recorded, may_see),
        *(row for row in recorded if all(who.may(Role.VIEWER, p) for p in projects(row))),
    ]
    return [{**row, "hint": hint_for(who, row["hint"], projects(row)[0])} for row in rows]
