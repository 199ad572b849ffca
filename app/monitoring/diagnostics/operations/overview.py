"""Operations for the SLO report and the home page."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.hints import adapt_hint_to_role
from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.documents import to_resource_document
from tondo.app.data.streams import list_partition_statuses
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.alerts import alerts
from tondo.app.monitoring.diagnostics.results.overview import DeploymentSlo, PlatformOverview
from tondo.app.monitoring.diagnostics.service.service_levels import collect_traffic, service_levels
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    doc,
)
from tondo.app.operations.permissions import filter_visible, require_role
from tondo.app.serving.deployments import AttentionItem
from tondo.app.times import format_time

_BLOCKED_PHASES = ("Degraded", "Inconclusive", "Paused", "RolledBack")
"""Deployment phases that require manual action."""


@operation("GET", "/home", Role.VIEWER, Scope.CHOSEN, python="overview()")
def home(platform: Platform, who: Identity) -> PlatformOverview:
    """Returns the on-call overview: open issues, service levels, traffic and streams."""
    slo_rows, traffic_by_model = (
        service_levels(platform, has_freshness=False),
        collect_traffic(platform),
    )
    deployments = filter_visible(slo_rows, who, lambda row: row["project"])
    return {
        "at": format_time(platform.clock.now()),
        "needed": attention_items(platform, who),
        "deployments": [
            {**row, "traffic": traffic_by_model.get(row["model"])} for row in deployments
        ],
        "streams": filter_visible(
            list_partition_statuses(platform), who, lambda row: row["project"]
        ),
    }


def attention_items(platform: Platform, who: Identity) -> list[AttentionItem]:
    """Lists open alerts, stalled checks and deployments that require manual action."""
    rows: dict[tuple[str, str], AttentionItem] = {}
    for alert in alerts(platform, who):
        if alert["ended"] is None:
            kind, _, name = alert["resource"].partition("/")
            rows[alert["resource"], alert["kind"]] = {
                "kind": kind,
                "name": name,
                "text": alert["text"],
                "hint": alert["hint"],
                "since": alert["since"],
            }
    alerting_resources = {resource for resource, _ in rows}
    with platform.catalog() as catalog:
        blocked_deployments = catalog.list_by_phase("Deployment", *_BLOCKED_PHASES)
    for deployment in blocked_deployments:
        resource = deployment.resource
        if resource.address not in alerting_resources and who.may(Role.VIEWER, resource.project):
            conditions = to_resource_document(deployment)["status"]["conditions"]
            ready_condition = next((each for each in conditions if each["type"] == "Ready"), None)
            rows[resource.address, ""] = {
                "kind": resource.kind,
                "name": resource.name,
                "text": ready_condition["message"] if ready_condition else "",
                "hint": adapt_hint_to_role(
                    who, ready_condition["hint"] if ready_condition else "", resource.project
                ),
                "since": ready_condition["lastTransitionTime"] if ready_condition else None,
            }
    return list(rows.values())


@operation("GET", "/slo", Role.VIEWER, Scope.CHOSEN, python="slo(project)")
def slo(
    platform: Platform,
    who: Identity,
    project: Annotated[str, doc("The project to report on. Default: all that you can view.")] = "",
) -> list[DeploymentSlo]:
    """Returns each deployment's SLOs, measured service levels and remaining error budget."""
    if project:
        require_role(who, Role.VIEWER, project)
    return filter_visible(service_levels(platform, project), who, lambda row: row["project"])
