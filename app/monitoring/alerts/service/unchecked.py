"""Reports gaps in alert coverage, so that "no alert" is not mistaken for "no problem"."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from tondo.app.catalog.platform_parts import CHECKS, FRONT_DOOR, ONLINE_STORE, PREDICTORS, SERVICES
from tondo.app.installation.stores.installation import Installation
from tondo.app.monitoring.alerts.results import ListedAlert
from tondo.app.monitoring.alerts.service.check_ledger import read_checks
from tondo.app.times import format_time
from tondo.features.durations import MINUTE

CLUSTER_ADDRESS = "Platform/cluster"
MAX_CHECK_AGE = MINUTE
"""Checks older than this are overdue. The control loop runs them three times per interval."""
_GENERIC_MESSAGES = {
    CHECKS: "some checks have no result, so alerts may be missing",
    FRONT_DOOR: "the HTTP port is not responding",
    ONLINE_STORE: "the online store is not responding, so predictions are missing features",
    PREDICTORS: "a replica has exited or is not responding",
    SERVICES: "the GenAI Gateway or the MLflow server is down",
}
"""Redacted texts for platform-wide alerts. The originals may mention other projects."""
_STATUS_HINT = "Run: tondo status"


@dataclass(frozen=True, slots=True)
class CoverageGap:
    """A gap in a resource's alert coverage, with its start time (UTC µs) if known."""

    resource: str
    text: str
    hint: str
    since: int | None
    is_public: bool = False


def coverage_gaps(platform: Installation) -> list[CoverageGap]:
    """Returns the gaps in alert coverage, except those that have already raised an alert."""
    checked_at, gaps = read_checks(platform.home.alert_checks)
    if platform.cluster() is None:
        return [
            CoverageGap(CLUSTER_ADDRESS, "is not running", "Run: tondo up", None, is_public=True)
        ]
    if checked_at is None or platform.clock.now() - checked_at > MAX_CHECK_AGE:
        time_clause = "yet" if checked_at is None else f"since {format_time(checked_at)}"
        text = f"the control plane has not checked for alerts {time_clause}"
        return [CoverageGap(CHECKS, text, _STATUS_HINT, checked_at, is_public=True)]
    return [
        CoverageGap(gap.subject, gap.text, gap.hint, gap.since)
        for gap in gaps
        if not gap.is_overdue
    ]


def coverage_gap_rows(platform: Installation, can_view: Callable[[str], bool]) -> list[ListedAlert]:
    """Returns one display-only row for the alert list per resource with a coverage gap."""
    rows: dict[str, ListedAlert] = {}
    for gap in coverage_gaps(platform):
        is_visible = gap.is_public or can_view(gap.resource)
        if not is_visible and gap.resource != CHECKS:
            continue
        if gap.resource in rows:
            rows[gap.resource]["text"] += f"; {gap.text}" if is_visible else ""
            continue
        rows[gap.resource] = {
            "id": f"unchecked-{gap.resource}",
            "resource": gap.resource,
            "kind": "unchecked",
            "text": gap.text if is_visible else _GENERIC_MESSAGES[CHECKS],
            "hint": gap.hint,
            "since": None if gap.since is None else format_time(gap.since),
            "ended": None,
            "delivery": "not delivered",
        }
    return list(rows.values())


def outage_rows(
    alerts: Iterable[ListedAlert], can_view: Callable[[str], bool]
) -> list[ListedAlert]:
    """Returns redacted summaries of open platform alerts that the caller cannot view in full."""
    return [
        {
            **row,
            "text": _GENERIC_MESSAGES[row["resource"]],
            "hint": _STATUS_HINT,
            "delivery": "to operators",
        }
        for row in alerts
        if row["ended"] is None
        and row["resource"] in _GENERIC_MESSAGES
        and not can_view(row["resource"])
    ]
