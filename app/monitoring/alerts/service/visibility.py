"""Filters alerts by the caller's project permissions."""

from __future__ import annotations

from tondo.app.access.hints import adapt_hint_to_role
from tondo.app.access.roles import Identity, Role
from tondo.app.installation.stores.metadata import MetadataStores
from tondo.app.monitoring.alerts.results import ListedAlert
from tondo.app.monitoring.alerts.service.alerting import list_alerts
from tondo.app.monitoring.alerts.service.owners import former_projects
from tondo.app.monitoring.alerts.service.unchecked import coverage_gap_rows, outage_rows
from tondo.app.operations.project_lookup import subject_project_lookup


def visible_alerts(platform: MetadataStores, caller: Identity) -> list[ListedAlert]:
    """Returns the alerts that a caller can view, preceded by any gaps in alert coverage."""
    lookup_project, alerts = (
        subject_project_lookup(platform),
        list_alerts(platform.home, platform.clock),
    )

    def can_view(address: str) -> bool:
        return caller.may(Role.VIEWER, lookup_project(address))

    with platform.catalog() as catalog:
        former_owners = {row["id"]: former_projects(catalog, row) for row in alerts}

    def get_projects(row: ListedAlert) -> list[str]:
        return former_owners.get(row["id"]) or [lookup_project(row["resource"])]

    rows = [
        *coverage_gap_rows(platform, can_view),
        *outage_rows(alerts, can_view),
        *(row for row in alerts if all(caller.may(Role.VIEWER, p) for p in get_projects(row))),
    ]
    return [
        {**row, "hint": adapt_hint_to_role(caller, row["hint"], get_projects(row)[0])}
        for row in rows
    ]
