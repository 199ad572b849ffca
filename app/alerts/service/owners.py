"""Finds the project of an alert whose resource was deleted, from the catalog's history."""

from __future__ import annotations

from datetime import UTC, datetime, timedelta
from itertools import dropwhile

from tondo.app.alerts.results import ListedAlert
from tondo.app.catalog.history import CHANGES, DELETE
from tondo.app.catalog.store import Catalog

_EPOCH = datetime.fromtimestamp(0, UTC)


def former_projects(catalog: Catalog, alert: ListedAlert) -> list[str]:
    """The projects that a listed alert is about, or none if it belongs to the current resource.

    There are several if another project reused the name before the alert ended. Its text may then
    be about either, so a reader needs access to all.
    """
    kind, _, name = alert["resource"].partition("/")
    if alert["ended"] is None and catalog.find(kind, name) is not None:
        return []
    assert alert["since"] is not None, "a recorded alert has a start"
    events = catalog.events(kind, name, since=_microseconds(alert["since"]))
    changes = [e for e in dropwhile(lambda e: e.action != DELETE, events) if e.action in CHANGES]
    if alert["ended"] is not None:
        ended = _microseconds(alert["ended"])
        changes[1:] = [event for event in changes[1:] if event.at < ended]
    return [name if kind == "Project" else event.data.get("project", "") for event in changes]


def _microseconds(time: str) -> int:
    return (datetime.fromisoformat(time) - _EPOCH) // timedelta(microseconds=1)
