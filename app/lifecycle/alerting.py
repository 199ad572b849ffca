"""Tells people of alerts: notes them in the control loop, and sends them."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from tondo.app.control.alert_book import AlertBook, Noted, Silence
from tondo.app.control.alerts import Alert, alerts_in
from tondo.app.control.catalog import Catalog
from tondo.app.control.kinds import kind_of
from tondo.app.control.level_ledger import LevelLedger
from tondo.app.control.outages import KINDS, PARTS, Stopped, outage_alerts, streams_in
from tondo.app.control.service_levels import RECENT, WINDOW
from tondo.app.lifecycle.alert_delivery import Delivery, alert_data
from tondo.app.lifecycle.data_alerts import DataAlerts
from tondo.app.platform.client import control, whoami
from tondo.app.platform.compose import Platform
from tondo.app.times import written


class Alerting:
    """Notes alerts at each call. A thread delivers them, so that no call waits for a receiver."""

    def __init__(self, platform: Platform, catalog: Catalog) -> None:
        self._settings = platform.settings.alerts
        self._clock = platform.clock
        self._catalog = catalog
        self._levels = LevelLedger(platform.home.levels)
        self._book = AlertBook(platform.home.alerts)
        self._about_data = DataAlerts(platform)
        self.delivery = Delivery(platform)

    def __call__(self) -> None:
        """Notes what is wrong with models and data."""
        now = self._clock.now()
        resources = self._catalog.list("Deployment", "Monitor", "Project")
        hour = self._levels.lately(RECENT, now)
        alerts = alerts_in(resources, hour, lambda model: self._levels.of(model, now - WINDOW))
        self._note([*alerts, *self._about_data()])

    def note_outages(self, find: Callable[[], Stopped]) -> None:
        """Notes which parts of the platform have stopped."""
        stopped = find()
        # Reading thousands of sources every few seconds would take time from other work.
        sources = self._catalog.list("Source") if stopped.streams else ()
        alerts = outage_alerts(stopped, streams_in(each.resource for each in sources))
        self._note(alerts, kinds=KINDS)

    def _note(self, alerts: Iterable[Alert], **options: Any) -> None:
        now, has_receiver = self._clock.now(), self._settings.has_receiver
        self._book.note(alerts, now, deliver=has_receiver, **options)
        if has_receiver:
            self.delivery.start()


def list_alerts(platform: Platform) -> list[dict[str, Any]]:
    """The alerts of the last 30 days, latest first, with the state of their delivery."""
    alerts, silenced = AlertBook(platform.home.alerts).read(platform.clock.now())
    return [
        {
            **alert_data(alert),
            "text": alert.text,
            "ended": None if alert.ended is None else written(alert.ended),
            "delivery": _delivery(alert, silenced),
        }
        for alert in alerts
    ]


def _delivery(alert: Noted, silenced: Mapping[str, Silence]) -> str:
    if alert.due is None:
        return "delivered" if alert.is_delivered else "not delivered"
    silence = silenced.get(alert.resource)
    if silence is not None:
        why = f": {silence.reason}" if silence.reason else ""
        return f"silenced by {silence.actor} until {written(silence.until)}{why}"
    return f"to be repeated: {alert.problem}" if alert.problem else "waiting"


def silence_alerts(platform: Platform, resource: str, length: int, reason: str) -> str:
    """Delivers no alerts of a resource for a time (µs). Returns when that ends.

    Raises NotFound if there is no such resource.
    """
    if resource not in PARTS:
        kind, _, name = resource.partition("/")
        with platform.catalog() as catalog:
            resource = catalog.get(kind_of(kind), name).resource.address
    until = platform.clock.now() + length
    end = written(until)
    AlertBook(platform.home.alerts).silence(resource, Silence(until, reason, whoami()))
    kind, _, name = resource.partition("/")
    note = {
        "kind": kind,
        "name": name,
        "action": "order",
        "what": f"no alerts until {end}" if length else "alerts again",
        "actor": whoami(),
        "reason": reason,
    }
    with control(platform, "tondo alerts silence") as commands:
        commands.ask("note", note)
    return end
