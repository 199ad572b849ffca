"""Converts entries of the platform's logs into events that trigger rules."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, Protocol

from tondo.app.catalog import deployment_status
from tondo.app.catalog.specs import CHAMPION
from tondo.app.catalog.store import PHASE_ACTION, Catalog, CatalogEvent
from tondo.app.catalog.version_facts import ALLOWED_VALUES
from tondo.app.monitoring.alerts import AlertStore, StoredAlert
from tondo.training.gallery import Audit, AuditEntry, Gallery

RULE_ALERT_KIND: Final = "rule"
"""The kind of alert that rules raise. Such alerts never trigger rules."""


class AuditedRegistry(Gallery, Audit, Protocol):
    """A model registry that also exposes its audit log."""


@dataclass(frozen=True, slots=True)
class RuleEvent:
    """A log entry that can trigger a rule.

    Attributes:
        at: The entry's timestamp (UTC µs).
        event: The event type. Rules ignore entries with an empty type.
        version: The model version. Defaults to the family's newest version.
        alert: The alert kind, for alert events.
        project: The project of the deployment or monitor, whose rules alone may see the event.
    """

    position: int
    at: int
    event: str = ""
    family: str = ""
    version: int | None = None
    text: str = ""
    alert: str = ""
    project: str = ""


@dataclass(frozen=True, slots=True)
class RuleEventLog:
    """Read access to an event log.

    ``latest()`` returns the last position, and ``after(position, limit)`` returns a page of events.
    """

    latest: Callable[[], int]
    after: Callable[[int, int], Sequence[RuleEvent]]

    def position_at(self, timestamp: int, now: int) -> int:
        """Returns the position of the last entry at or before ``timestamp`` (UTC µs).

        Entries dated after ``now`` count as old, since they predate a clock reset.
        """
        latest_position, window = self.latest(), _SEARCH_WINDOW
        while True:
            start = max(latest_position - window, 0)
            for entry in reversed(self.after(start, window)):
                if not timestamp < entry.at <= now:
                    return entry.position
            if not start:
                return 0
            window *= 8


_SEARCH_WINDOW = 100
"""The initial window when searching backward by time; the match is usually recent."""


def event_logs(
    catalog: Catalog, gallery: Audit, alert_store: AlertStore
) -> Mapping[str, RuleEventLog]:
    """Maps each event type to the log that records it."""

    def read_registry_events(after: int, limit: int) -> Sequence[RuleEvent]:
        return [_registry_event(entry) for entry in gallery.entries(after, limit)]

    def read_rollout_events(after: int, limit: int) -> Sequence[RuleEvent]:
        events = catalog.events("Deployment", after=after, limit=limit)
        return [_rollout_event(catalog, event) for event in events]

    def read_alert_events(after: int, limit: int) -> Sequence[RuleEvent]:
        return [_alert_event(catalog, alert) for alert in alert_store.after(after, limit)]

    registry_log, catalog_log = (
        RuleEventLog(gallery.position, read_registry_events),
        RuleEventLog(catalog.position, read_rollout_events),
    )
    return {
        "version": registry_log,
        "labelled": registry_log,
        "champion": registry_log,
        "rolled_out": catalog_log,
        "rolled_back": catalog_log,
        "alert": RuleEventLog(alert_store.latest_id, read_alert_events),
    }


def _registry_event(entry: AuditEntry) -> RuleEvent:
    base_event, data = RuleEvent(entry.position, entry.at), entry.data
    if entry.action in _VERSION_EVENTS:
        event, text = _VERSION_EVENTS[entry.action]
        family, _, number = entry.subject.rpartition(":")
        return replace(base_event, event=event, family=family, version=int(number), text=text)
    if entry.action != "move_alias" or data["alias"] != CHAMPION:
        return base_event
    if data["to"] in (None, data["from"]):
        return base_event
    fields = {"family": entry.subject, "version": data["to"]}
    return replace(base_event, event="champion", text="became champion", **fields)


_VERSION_EVENTS = {"create": ("version", "was registered"), "label": ("labelled", "was labelled")}


def _rollout_event(catalog: Catalog, event: CatalogEvent) -> RuleEvent:
    base_event = RuleEvent(event.position, event.at)
    deployment, version = catalog.find("Deployment", event.name), event.data.get("version")
    if event.action != PHASE_ACTION or version is None or deployment is None:
        return base_event
    if event.data["from"] not in (
        deployment_status.STAGING,
        deployment_status.PROMOTING,
        deployment_status.ROLLING_BACK,
    ):
        return base_event  # no rollout ended
    phase, kind, text = event.data["to"], "", ""
    if phase == deployment_status.STEADY:
        kind, text = "rolled_out", "is served by"
    elif phase in (deployment_status.ROLLED_BACK, deployment_status.DEGRADED):
        kind, text = "rolled_back", "was rolled back by"
    family = deployment.resource.spec["family"]
    message = f"{text} Deployment/{event.name}"
    return replace(
        base_event,
        event=kind,
        family=family,
        version=version,
        text=message,
        project=deployment.resource.project,
    )


def _alert_event(catalog: Catalog, alert: StoredAlert) -> RuleEvent:
    base_event, (kind, _, name) = RuleEvent(alert.id, alert.since), alert.resource.partition("/")
    stored_resource = catalog.find(kind, name)
    if (
        alert.kind not in ALLOWED_VALUES["alert"]
        or stored_resource is None
        or "family" not in stored_resource.resource.spec
    ):
        return base_event
    return replace(
        base_event,
        event="alert",
        family=stored_resource.resource.spec["family"],
        version=alert.version or None,
        text=f"triggered an alert on {alert.resource}: {alert.text}",
        alert=alert.kind,
        project=stored_resource.resource.project,
    )
