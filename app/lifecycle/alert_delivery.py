"""Delivers the recorded alerts to their receivers."""

from __future__ import annotations

import logging
import threading
from typing import Any

from tondo.app.control.alert_book import AlertBook, Noted
from tondo.app.errors import Conflict, Unavailable
from tondo.app.lifecycle.alert_receivers import problem_of, receivers_of
from tondo.app.platform.compose import Platform
from tondo.app.times import written

_log = logging.getLogger("tondo.control")


class Delivery:
    """Sends alerts in the background, so that the control loop never waits for a receiver."""

    def __init__(self, platform: Platform) -> None:
        self._settings = platform.settings.alerts
        self._clock = platform.clock
        self._book = AlertBook(platform.home.alerts)
        self._received: dict[tuple[int, str], tuple[str, Any]] = {}
        self._thread = threading.Thread()

    def start(self) -> None:
        """Starts sending whatever is due."""
        if not self._thread.is_alive() and self._book.due(self._clock.now()):
            self._thread = threading.Thread(target=self.deliver, name="tondo:alerts", daemon=True)
            self._thread.start()

    def wait(self) -> None:
        """Waits for the deliveries that have been started."""
        if self._thread.is_alive():
            self._thread.join()

    def deliver(self) -> None:
        """Sends all alerts that are due. Those that not all receivers accept stay due."""
        receivers = receivers_of(self._settings)
        for alert in self._book.due(self._clock.now()):
            data = alert_data(alert)
            content, problems = (data["text"], data.get("ended")), []
            for receiver in receivers:
                key = alert.id, receiver.name
                if self._received.get(key) == content:
                    continue
                if problem := problem_of(receiver, data):
                    problems.append(problem)
                else:
                    self._received[key] = content
            if problem := "; ".join(problems):
                _log.warning("the alert of %s was not accepted by %s", alert.resource, problem)
            self._book.tried(alert, problem, self._clock.now())


def alert_data(alert: Noted) -> dict[str, Any]:
    """An alert as the webhook receives it.

    The ``id`` is the same if it comes again: with another text, or with the time when it ``ended``.
    """
    ended = {} if alert.ended is None else {"ended": written(alert.ended)}
    return {
        "id": f"{alert.id}-{alert.since}",
        "resource": alert.resource,
        "kind": alert.kind,
        "text": f"{alert.resource}: {alert.text}",
        "hint": alert.hint,
        "since": written(alert.since),
        **ended,
    }


def send_test(platform: Platform) -> None:
    """Sends an alert to all receivers. Raises Unavailable if one does not accept it."""
    receivers = receivers_of(platform.settings.alerts)
    if not receivers:
        what = "Set alerts.webhook_url or alerts.receivers_file, then restart the platform."
        raise Conflict("no receiver for alerts is configured", what)
    now = platform.clock.now()
    test = {
        "id": f"0-{now}",
        "resource": "Project/test",
        "kind": "test",
        "text": "Project/test: this is a test",
        "hint": "",
        "since": written(now),
    }
    ended = {**test, "ended": written(now)}
    sent = (problem_of(each, data) for each in receivers for data in (test, ended))
    if problems := [problem for problem in sent if problem]:
        raise Unavailable(f"not accepted by {'; '.join(problems)}", "Check the settings of alerts.")
