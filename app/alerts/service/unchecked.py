"""Says what the alerts do not cover right now, so that "no alert" is not taken for "no problem"."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass

from tondo.app.alerts.results import ListedAlert
from tondo.app.alerts.service.check_ledger import read_checks
from tondo.app.catalog.platform_parts import CHECKS, FRONT_DOOR, ONLINE_STORE, PREDICTORS, SERVICES
from tondo.app.installation.compose import Platform
from tondo.app.times import written
from tondo.features.durations import MINUTE

CLUSTER = "Platform/cluster"
LATELY = MINUTE
"""The control loop checks for alerts three times in this time."""
_FOR_TEAMS = {
    CHECKS: "some checks have no result, so alerts may be missing",
    FRONT_DOOR: "the HTTP port does not answer",
    ONLINE_STORE: "the online store does not answer, so predictions lack features",
    PREDICTORS: "a replica has ended or does not answer",
    SERVICES: "the GenAI Gateway or the MLflow server is down",
}
"""What teams see of the problems that affect them all. The details may be of other projects."""
_STATUS = "Run: tondo status"


@dataclass(frozen=True, slots=True)
class Unchecked:
    """Something that is not being checked at a resource, since a time (UTC µs) if that is known."""

    resource: str
    text: str
    hint: str
    since: int | None
    is_public: bool = False


def unchecked(platform: Platform) -> list[Unchecked]:
    """What is not being checked, except for failing checks that have an alert of their own."""
    at, gaps = read_checks(platform.home.alert_checks)
    if platform.cluster() is None:
        return [Unchecked(CLUSTER, "is not running", "Run: tondo up", None, is_public=True)]
    if at is None or platform.clock.now() - at > LATELY:
        when = "yet" if at is None else f"since {written(at)}"
        text = f"the control plane has not checked for alerts {when}"
        return [Unchecked(CHECKS, text, _STATUS, at, is_public=True)]
    return [Unchecked(g.subject, g.text, g.hint, g.since) for g in gaps if not g.is_overdue]


def unchecked_rows(platform: Platform, may_see: Callable[[str], bool]) -> list[ListedAlert]:
    """The same as rows of the list of alerts, one for each resource. They are never delivered."""
    rows: dict[str, ListedAlert] = {}
    for each in unchecked(platform):
        is_shown = each.is_public or may_see(each.resource)
        if not is_shown and each.resource != CHECKS:
            continue
        if each.resource in rows:
            rows[each.resource]["text"] += f"; {each.text}" if is_shown else ""
            continue
        rows[each.resource] = {
            "id": f"unchecked-{each.resource}",
            "resource": each.resource,
            "kind": "unchecked",
            "text": each.text if is_shown else _FOR_TEAMS[CHECKS],
            "hint": each.hint,
            "since": None if each.since is None else written(each.since),
            "ended": None,
            "delivery": "not delivered",
        }
    return list(rows.values())


def outage_rows(alerts: Iterable[ListedAlert], may_see: Callable[[str], bool]) -> list[ListedAlert]:
    """The open alerts on the platform itself, in general words, if they are hidden otherwise."""
    return [
        {**row, "text": _FOR_TEAMS[row["resource"]], "hint": _STATUS, "delivery": "to operators"}
        for row in alerts
        if row["ended"] is None and row["resource"] in _FOR_TEAMS and not may_see(row["resource"])
    ]
