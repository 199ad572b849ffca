"""Determines alert ownership for deleted resources from the catalog's history."""

from __future__ import annotations

from itertools import dropwhile

from tondo.app.catalog.history import CHANGE_ACTIONS, DELETE
from tondo.app.catalog.store import Catalog
from tondo.app.monitoring.alerts.results import ListedAlert
from tondo.app.times import parse_time


def former_projects(catalog: Catalog, alert: ListedAlert) -> list[str]:
    """Returns the projects that owned an alert's deleted resource, or [] if it was not deleted.

    Returns several projects if another project reused the name while the alert was open. The alert
    text could refer to any of them, so viewing it requires access to all of them.
    """
    kind, _, name = alert["resource"].partition("/")
    if alert["ended"] is None and catalog.find(kind, name) is not None:
        return []
    assert alert["since"] is not None, "a recorded alert must have a start time"
    events = catalog.events(kind, name, since=parse_time(alert["since"]))
    changes = [
        e for e in dropwhile(lambda e: e.action != DELETE, events) if e.action in CHANGE_ACTIONS
    ]
    if alert["ended"] is not None:
        ended_at = parse_time(alert["ended"])
        changes[1:] = [event for event in changes[1:] if event.at < ended_at]
    return [name if kind == "Project" else event.data.get("project", "") for event in changes]
