"""Operations that list, silence and test alerts."""

from __future__ import annotations

from typing import Annotated

from tondo.app.access.roles import ALL_PROJECTS, Identity, Role
from tondo.app.catalog.kinds import parse_kind
from tondo.app.catalog.platform_parts import PLATFORM_COMPONENTS
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.alerts.results import AlertTestResult, ListedAlert, SilencedResource
from tondo.app.monitoring.alerts.service.alerting import silence_alerts
from tondo.app.monitoring.alerts.service.delivery import send_test_alert
from tondo.app.monitoring.alerts.service.visibility import visible_alerts
from tondo.app.operations.declaring import Scope, operation
from tondo.app.operations.fields import (
    Address,
    Duration,
    Reason,
    Request,
    doc,
)
from tondo.app.operations.permissions import require_role, require_visible, scope_to_caller
from tondo.app.operations.project_lookup import resource_project
from tondo.features.durations import parse_duration_or_zero


class Silence(Request):
    """A request to silence a resource's alerts."""

    resource: Annotated[
        Address, doc("`Kind/name`, such as `Deployment/eta`.", pattern="^[^/]+(/[^/]+){1,2}$")
    ]
    length: Annotated[Duration, doc("How long, such as `2h`. `0s` ends a silence.", alias="for")]
    reason: Reason = ""


@operation("POST", "/alerts/test", Role.OPERATOR, noted="Platform", python="test_alerts() -> None")
def test_alerts(platform: Platform) -> AlertTestResult:
    """Sends a test alert and its resolution to all receivers to verify delivery."""
    send_test_alert(platform.clock, platform.settings)
    return {"sent": True}


@operation("GET", "/alerts", Role.VIEWER, Scope.CHOSEN, python="alerts()")
def alerts(platform: Platform, who: Identity) -> list[ListedAlert]:
    """Lists the alerts from the last 30 days, newest first."""
    return visible_alerts(platform, who)


@operation(
    "POST", "/silences", Role.OWNER, Scope.CHOSEN, python="silence(resource, length, reason)"
)
def silence(platform: Platform, who: Identity, request: Silence) -> SilencedResource:
    """Temporarily silences the alerts for a resource or platform component."""
    address = request.resource
    if address in PLATFORM_COMPONENTS:
        require_role(who, Role.OPERATOR, ALL_PROJECTS)
    else:
        kind, _, resource_name = address.partition("/")
        name = scope_to_caller(platform, who).resolve_name(parse_kind(kind), resource_name)
        require_visible(who, platform, {"kind": kind, "name": name})
        with platform.catalog() as catalog:
            resource = catalog.get(parse_kind(kind), name).resource
        require_role(who, Role.OWNER, resource_project(resource, {}))
        address = resource.address
    expires_at = silence_alerts(
        platform, address, parse_duration_or_zero(request.length), request.reason
    )
    return {"resource": address, "until": expires_at}
