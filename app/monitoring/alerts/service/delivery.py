"""Delivers recorded alerts to each receiver independently."""

from __future__ import annotations

import logging
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from threading import Thread

from tondo.app.errors import Conflict, Unavailable
from tondo.app.installation.home import Home
from tondo.app.installation.settings import Settings
from tondo.app.installation.stores.installation import Installation
from tondo.app.monitoring.alerts.results import AlertMessage
from tondo.app.monitoring.alerts.service.alert_store import ActiveSilence, AlertStore, StoredAlert
from tondo.app.monitoring.alerts.service.channels import PartlyDelivered, Rejected
from tondo.app.monitoring.alerts.service.outbox import Outbox, OutboxMessage
from tondo.app.monitoring.alerts.service.receivers import (
    UNREADABLE_FILE_KEY,
    AlertReceiver,
    describe_failure,
    load_valid_receivers,
    read_receivers,
    try_send,
)
from tondo.app.times import format_time
from tondo.features.durations import DAY, MINUTE
from tondo.features.system.clock import Clock

_log = logging.getLogger("tondo.control")
_RESEND_INTERVAL = MINUTE
_MAX_PARTIAL_RETRIES = 5
"""Maximum retries after a partial email delivery.

The retries span about five minutes, which is enough for greylisting. Later messages to the other
recipients are blocked during that time.
"""


class AlertDispatcher:
    """Sends alerts in the background, so that the control loop never waits for a receiver."""

    def __init__(self, platform: Installation) -> None:
        self._settings = platform.settings.alerts
        self._clock = platform.clock
        self._alert_store = AlertStore(platform.home.alerts)
        self._outbox = Outbox(platform.home.outbox)
        self._threads: dict[str, Thread] = {}
        self._keys: set[str] | None = None
        self._next_resend_times: dict[str, int] = {}
        self._next_cleanup_at = 0

    def start(self) -> None:
        """Queues the changed alerts, and starts sending to each idle receiver."""
        now, receivers = self._clock.now(), read_receivers(self._settings)
        self._update_receivers({receiver.key for receiver in receivers}, now)
        if due_alerts := self._alert_store.list_due(now):
            self._outbox.add(map(alert_payload, due_alerts), now)
            self._alert_store.mark_queued(due_alerts)
        pending_keys = {message.receiver for message in self._outbox.due_messages(now)}
        for receiver in receivers:
            thread = self._threads.get(receiver.key)
            has_work = receiver.key in pending_keys or self._needs_resend(receiver)
            if has_work and (thread is None or not thread.is_alive()):
                thread = Thread(target=self._send_pending, args=[receiver], name="tondo:alerts")
                thread.daemon = True
                self._threads[receiver.key] = thread
                thread.start()
        if now >= self._next_cleanup_at:
            self._next_cleanup_at = now + DAY
            self._outbox.delete_all_except(
                {_public_id(alert) for alert in self._alert_store.read(now)[0]}
            )

    def wait(self) -> None:
        """Waits for in-flight deliveries to finish."""
        for thread in self._threads.values():
            thread.join()

    def _update_receivers(self, keys: set[str], now: int) -> None:
        """Syncs the outbox's receiver list and queues open alerts for new receivers."""
        if keys != self._keys:
            # If the receivers file is unreadable, keep queuing for the previous receivers.
            self._outbox.set_receivers(keys, keep_others=UNREADABLE_FILE_KEY in keys)
            alerts, _ = self._alert_store.read(now)
            open_alerts = [alert for alert in alerts if alert.ended is None and alert.is_delivered]
            self._outbox.add(map(alert_payload, reversed(open_alerts)), now, only_new=True)
            self._keys = keys

    def _send_pending(self, receiver: AlertReceiver) -> None:
        """Sends a receiver its pending messages in order."""
        attempted_ids: set[int] = set()
        while messages := [
            due_message
            for due_message in self._due_messages(receiver)
            if due_message.id not in attempted_ids
        ]:
            for message in messages:
                attempted_ids.add(message.id)
                self._send(receiver, message)
        if self._needs_resend(receiver):
            self._resend_open_alerts(receiver)

    def _due_messages(self, receiver: AlertReceiver) -> list[OutboxMessage]:
        now = self._clock.now()
        silences = self._alert_store.active_silences(now)
        return [
            message
            for message in self._outbox.due_messages(now)
            if message.receiver == receiver.key and message.data["resource"] not in silences
        ]

    def _send(self, receiver: AlertReceiver, message: OutboxMessage) -> None:
        problem, should_retry = "", False
        try:
            receiver.send(message.data)
        except Exception as error:
            problem, should_retry = (
                describe_failure(receiver, error),
                not isinstance(error, Rejected),
            )
            if isinstance(error, PartlyDelivered):
                should_retry = message.tries < _MAX_PARTIAL_RETRIES
            _log.warning("an alert for %s was not delivered: %s", message.data["resource"], problem)
        self._outbox.record(message, problem, self._clock.now(), retry=should_retry)

    def _needs_resend(self, receiver: AlertReceiver) -> bool:
        resend_at = self._next_resend_times.get(receiver.key, 0)
        return receiver.repeat is not None and self._clock.now() >= resend_at

    def _resend_open_alerts(self, receiver: AlertReceiver) -> None:
        """Resends open alerts, because Alertmanager does not persist them across restarts."""
        assert receiver.repeat is not None
        now = self._clock.now()
        self._next_resend_times[receiver.key] = now + _RESEND_INTERVAL
        alerts, silences = self._alert_store.read(now)
        open_alerts = [
            alert_payload(alert)
            for alert in alerts
            if alert.ended is None and alert.is_delivered and alert.resource not in silences
        ]
        try:
            if open_alerts:
                receiver.repeat(open_alerts)
        except Exception as error:
            _log.warning("open alerts could not be resent: %s", describe_failure(receiver, error))


def alert_payload(alert: StoredAlert) -> AlertMessage:
    """Returns the webhook payload for an alert.

    The ``id`` stays the same across updates and the resolution. A ``notice`` reports a single
    event, so it is sent once, with ``ended`` already set.
    """
    data: AlertMessage = {
        "id": _public_id(alert),
        "resource": alert.resource,
        "kind": alert.kind,
        "text": f"{alert.resource}: {alert.text}",
        "hint": alert.hint,
        "since": format_time(alert.since),
    }
    if alert.ended is not None:
        data["ended"] = format_time(alert.ended)
    if alert.ended == alert.since:
        data["notice"] = True
    return data


def _public_id(alert: StoredAlert) -> str:
    return f"{alert.id}-{alert.since}"


def delivery_states(
    home: Home, alerts: Iterable[StoredAlert], silences: Mapping[str, ActiveSilence]
) -> dict[int, str]:
    """Returns a description of each alert's delivery state, by alert id."""
    unsent_messages = defaultdict[str, list[OutboxMessage]](list)
    for message in Outbox(home.outbox).undelivered_messages():
        unsent_messages[message.data["id"]].append(message)
    return {
        alert.id: _describe_delivery(
            alert, unsent_messages[_public_id(alert)], silences.get(alert.resource)
        )
        for alert in alerts
    }


def _describe_delivery(
    alert: StoredAlert, unsent_messages: Sequence[OutboxMessage], silence: ActiveSilence | None
) -> str:
    problems = "; ".join(dict.fromkeys(entry.problem for entry in unsent_messages if entry.problem))
    if alert.due is None and all(message.due is None for message in unsent_messages):
        if problems:
            return f"rejected: {problems}"
        return "delivered" if alert.is_delivered else "not delivered"
    if silence is not None:
        reason_suffix = f": {silence.reason}" if silence.reason else ""
        return f"silenced by {silence.actor} until {format_time(silence.until)}{reason_suffix}"
    return f"will retry: {problems}" if problems else "waiting"


def send_test_alert(clock: Clock, settings: Settings) -> None:
    """Sends a test alert and its resolution to all receivers. Raises Unavailable on failure."""
    receivers = load_valid_receivers(settings.alerts)
    if not receivers:
        hint = "Set alerts.webhook_url or alerts.receivers_file, then restart the platform."
        raise Conflict("no alert receiver is configured", hint)
    now = clock.now()
    test_alert: AlertMessage = {
        "id": f"0-{now}",
        "resource": "Project/test",
        "kind": "test",
        "text": "Project/test: this is a test",
        "hint": "",
        "since": format_time(now),
    }
    resolution: AlertMessage = {**test_alert, "ended": format_time(now)}
    # Resolve even after a failure: some recipients may have the alert, or the reply was lost.
    results = [
        (try_send(receiver, test_alert), try_send(receiver, resolution)) for receiver in receivers
    ]
    if problems := [
        alert_error or resolution_error
        for alert_error, resolution_error in results
        if alert_error or resolution_error
    ]:
        raise Unavailable(
            f"test alert not accepted by {'; '.join(problems)}", "Check the alert settings."
        )
