"""Stores alerts, their delivery state, and silences."""

from __future__ import annotations

import re
import sqlite3
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path
from typing import get_args

from tondo.app.catalog.version_facts import AlertKind
from tondo.app.installation.small_database import transaction
from tondo.app.monitoring.alerts.policy.findings import Alert
from tondo.features.durations import DAY

_RETENTION = 30 * DAY
_SCHEMA = """
CREATE TABLE IF NOT EXISTS alerts (
    id INTEGER PRIMARY KEY AUTOINCREMENT, resource TEXT, kind TEXT, version INTEGER, text TEXT,
    hint TEXT, since INTEGER, ended INTEGER, due INTEGER, tries INTEGER DEFAULT 0,
    problem TEXT DEFAULT '');
CREATE TABLE IF NOT EXISTS silences (
    resource TEXT PRIMARY KEY, until INTEGER, reason TEXT, actor TEXT);
CREATE TABLE IF NOT EXISTS told (
    id INTEGER PRIMARY KEY, cause TEXT, pause INTEGER, known TEXT, is_over INTEGER DEFAULT 0);
"""
_ALERT_COLUMNS = "id, resource, kind, version, text, hint, since, ended, due, tries, problem"
_WORD_PATTERN = re.compile(r"[^\W\d_]+")


@dataclass(frozen=True, slots=True)
class StoredAlert:
    """A row of the alerts table. Timestamps are in UTC µs.

    ``ended`` is None until the alert is resolved. ``due`` is the time of the next notification, or
    None if none is pending. ``tries`` is the number of notifications queued so far. ``problem`` is
    a legacy delivery error that only earlier releases wrote.
    """

    id: int
    resource: str
    kind: str
    version: int
    text: str
    hint: str
    since: int
    ended: int | None
    due: int | None
    tries: int
    problem: str

    @property
    def is_delivered(self) -> bool:
        """Whether the alert has been added to the outbox."""
        return self.tries > 0 and not self.problem

    @property
    def is_missed(self) -> bool:
        """Whether the alert was never delivered and no delivery is scheduled."""
        return self.due is None and not self.is_delivered


@dataclass(frozen=True, slots=True)
class ActiveSilence:
    """A silence with its expiry time (UTC µs), reason and author."""

    until: int
    reason: str = ""
    actor: str = ""


@dataclass(frozen=True, slots=True)
class AlertStore:
    """A SQLite store of alerts that the control loop and commands can update concurrently."""

    path: Path

    def note(
        self,
        alerts: Iterable[Alert],
        now: int,
        *,
        deliver: bool,
        kinds: Collection[str] = get_args(AlertKind),
    ) -> None:
        """Records the firing ``alerts``, and resolves all other alerts of these ``kinds``.

        With ``deliver``, receivers are notified when an alert opens, changes cause or is resolved.
        """
        firing_alerts = {
            (alert.resource, str(alert.kind), alert.version): alert for alert in alerts
        }
        with transaction(self.path, _SCHEMA) as db:
            records = (
                record for record in _select_alerts(db, "ORDER BY id") if record.kind in kinds
            )
            latest_records = {
                (record.resource, record.kind, record.version): record for record in records
            }
            for key, alert in firing_alerts.items():
                stored_alert = latest_records.get(key)
                if stored_alert is None or (
                    stored_alert.ended is not None and stored_alert.ended + alert.pause <= now
                ):
                    alert_id = _insert_alert(
                        db, alert, now, ended_at=None, due_at=now if deliver else None
                    )
                    _record_cause(db, alert_id, alert, default_cause=None)
                    continue
                # It may never have been delivered: silenced while it lasted, or no webhook yet.
                has_new_cause = _record_cause(
                    db, stored_alert.id, alert, default_cause=None if stored_alert.is_missed else ""
                )
                due_at = (
                    now
                    if deliver and (stored_alert.is_missed or has_new_cause)
                    else stored_alert.due
                )
                query = "UPDATE alerts SET text = ?, hint = ?, ended = NULL, due = ? WHERE id = ?"
                db.execute(query, (alert.text, alert.hint, due_at, stored_alert.id))
            silences = _active_silences(db, now)
            for key in latest_records.keys() - firing_alerts.keys():
                if latest_records[key].ended is None:
                    # An alert that ended while silenced is not delivered.
                    resolve_params = (now, key[0] in silences, latest_records[key].id)
                    db.execute(
                        "UPDATE alerts SET ended = ?, due = iif(?, NULL, due) WHERE id = ?",
                        resolve_params,
                    )
            if deliver:
                _schedule_resolutions(db, kinds, silences, now)
            db.execute("DELETE FROM alerts WHERE ended < ?", (now - _RETENTION,))
            db.execute("DELETE FROM told WHERE id NOT IN (SELECT id FROM alerts)")

    def tell(self, alert: Alert, now: int, *, deliver: bool) -> None:
        """Records a one-time notice, at most once per resource, kind and version."""
        key = (alert.resource, alert.kind, alert.version)
        with transaction(self.path, _SCHEMA) as db:
            query = "SELECT 1 FROM alerts WHERE (resource, kind, version) = (?, ?, ?)"
            if db.execute(query, key).fetchone() is None:
                due_at = (
                    now if deliver and alert.resource not in _active_silences(db, now) else None
                )
                _insert_alert(db, alert, now, ended_at=now, due_at=due_at)

    def latest_id(self) -> int:
        """Returns the id of the latest alert, or 0 if the store is empty."""
        with transaction(self.path, _SCHEMA) as db:
            return int(db.execute("SELECT max(id) FROM alerts").fetchone()[0] or 0)

    def after(self, after_id: int, limit: int) -> list[StoredAlert]:
        """Returns up to ``limit`` alerts after the given id, oldest first."""
        with transaction(self.path, _SCHEMA) as db:
            return _select_alerts(db, "WHERE id > ? ORDER BY id LIMIT ?", after_id, limit)

    def list_due(self, now: int) -> list[StoredAlert]:
        """Returns the alerts that are due for delivery, oldest first."""
        with transaction(self.path, _SCHEMA) as db:
            silences = _active_silences(db, now)
            due_alerts = _select_alerts(db, "WHERE due <= ? ORDER BY id", now)
            return [alert for alert in due_alerts if alert.resource not in silences]

    def mark_queued(self, alerts: Iterable[StoredAlert]) -> None:
        """Marks alerts as queued in the outbox."""
        with transaction(self.path, _SCHEMA) as db:
            for alert in alerts:
                query = "UPDATE alerts SET due = NULL, tries = tries + 1, problem = '' WHERE id = ?"
                db.execute(query, (alert.id,))
                query = "UPDATE told SET known = cause, is_over = ? WHERE id = ?"
                db.execute(query, (alert.ended is not None, alert.id))

    def silence(self, resource: str, silence: ActiveSilence) -> None:
        """Stores a silence for a resource, replacing any previous silence."""
        with transaction(self.path, _SCHEMA) as db:
            row = (resource, silence.until, silence.reason, silence.actor)
            db.execute("INSERT OR REPLACE INTO silences VALUES (?, ?, ?, ?)", row)

    def active_silences(self, now: int) -> dict[str, ActiveSilence]:
        """Returns the active silences by resource."""
        with transaction(self.path, _SCHEMA) as db:
            return _active_silences(db, now)

    def read(self, now: int) -> tuple[list[StoredAlert], dict[str, ActiveSilence]]:
        """Returns all alerts, newest first, and the active silences by resource."""
        if not self.path.exists():
            return [], {}
        with transaction(self.path, _SCHEMA) as db:
            return _select_alerts(db, "ORDER BY id DESC"), _active_silences(db, now)


def _select_alerts(db: sqlite3.Connection, clause: str, *values: int) -> list[StoredAlert]:
    return [
        StoredAlert(*row)
        for row in db.execute(f"SELECT {_ALERT_COLUMNS} FROM alerts {clause}", values)
    ]


def _record_cause(
    db: sqlite3.Connection, alert_id: int, alert: Alert, default_cause: str | None
) -> bool:
    """Stores an alert's cause, a fingerprint of its text that ignores numbers.

    Returns whether receivers need an update because they last saw a different cause or a
    resolution.

    ``default_cause`` is used for an alert without a stored cause. Pass None if receivers were never
    notified, or "" if they were notified of this cause.
    """
    cause = " ".join(sorted(set(_WORD_PATTERN.findall(alert.text))))
    row = db.execute("SELECT known, is_over FROM told WHERE id = ?", (alert_id,)).fetchone()
    previous_cause, is_resolved = row or (cause if default_cause == "" else None, 0)
    values = (alert_id, cause, alert.pause, previous_cause, is_resolved)
    db.execute("INSERT OR REPLACE INTO told VALUES (?, ?, ?, ?, ?)", values)
    return previous_cause is not None and bool(previous_cause != cause or is_resolved)


def _schedule_resolutions(
    db: sqlite3.Connection, kinds: Collection[str], silenced_resources: Collection[str], now: int
) -> None:
    """Schedules "resolved" notifications for alerts that receivers already know about.

    An alert that was previously reopened may be flapping, so its notification is delayed by the
    alert's ``pause``.
    """
    query = (
        "SELECT id, resource, kind FROM alerts JOIN told USING (id)"
        " WHERE ended + iif(tries > 1, pause, 0) <= ?"
        " AND due IS NULL AND known IS NOT NULL AND NOT is_over"
    )
    for alert_id, resource, kind in db.execute(query, (now,)).fetchall():
        if kind in kinds and resource not in silenced_resources:
            db.execute("UPDATE alerts SET due = ? WHERE id = ?", (now, alert_id))


def _insert_alert(
    db: sqlite3.Connection,
    alert: Alert,
    started_at: int,
    *,
    ended_at: int | None,
    due_at: int | None,
) -> int:
    values = (alert.resource, alert.kind, alert.version, alert.text, alert.hint)
    fields = "resource, kind, version, text, hint, since, ended, due"
    query = f"INSERT INTO alerts ({fields}) VALUES (?, ?, ?, ?, ?, ?, ?, ?)"
    return int(db.execute(query, (*values, started_at, ended_at, due_at)).lastrowid or 0)


def _active_silences(db: sqlite3.Connection, now: int) -> dict[str, ActiveSilence]:
    rows = db.execute("SELECT resource, until, reason, actor FROM silences WHERE until > ?", (now,))
    return {resource: ActiveSilence(*silence) for resource, *silence in rows}
