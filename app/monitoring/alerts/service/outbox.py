"""Stores the sent and pending alert messages for each receiver."""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from pathlib import Path

import orjson

from tondo.app.installation.small_database import transaction
from tondo.app.monitoring.alerts.results import AlertMessage
from tondo.app.retries import backoff_delay
from tondo.features.durations import MINUTE, SECOND

_INITIAL_BACKOFF, _MAX_BACKOFF = 10 * SECOND, 5 * MINUTE
_SCHEMA = """
CREATE TABLE IF NOT EXISTS receivers (key TEXT PRIMARY KEY);
CREATE TABLE IF NOT EXISTS messages (
    id INTEGER PRIMARY KEY AUTOINCREMENT, receiver TEXT, alert TEXT, resource TEXT, data BLOB,
    due INTEGER, tries INTEGER DEFAULT 0, problem TEXT DEFAULT '');
CREATE INDEX IF NOT EXISTS by_alert ON messages (alert, receiver);
CREATE INDEX IF NOT EXISTS unsent ON messages (receiver, resource) WHERE due IS NOT NULL;
"""
_MESSAGE_COLUMNS = "id, receiver, data, due, tries, problem"


@dataclass(frozen=True, slots=True)
class OutboxMessage:
    """An alert update addressed to one receiver.

    ``due`` is the time of the next delivery attempt (UTC µs), or None if no attempt is scheduled.
    ``problem`` is the error from the last attempt.
    """

    id: int
    receiver: str
    data: AlertMessage
    due: int | None
    tries: int
    problem: str


@dataclass(frozen=True, slots=True)
class Outbox:
    """One queue per receiver, so that an unavailable receiver does not delay the others."""

    path: Path

    def set_receivers(self, keys: Collection[str], *, keep_others: bool = False) -> None:
        """Sets the current receivers, and drops the messages for removed receivers."""
        with transaction(self.path, _SCHEMA) as db:
            if not keep_others:
                db.execute("DELETE FROM receivers")
            db.executemany("INSERT OR IGNORE INTO receivers VALUES (?)", ([key] for key in keys))
            db.execute("DELETE FROM messages WHERE receiver NOT IN (SELECT key FROM receivers)")

    def add(self, alerts: Iterable[AlertMessage], now: int, *, only_new: bool = False) -> None:
        """Queues alerts for every receiver, skipping duplicates of the previous update.

        If ``only_new`` is true, skips receivers that already have any message for the alert.
        """
        with transaction(self.path, _SCHEMA) as db:
            receivers = [key for (key,) in db.execute("SELECT key FROM receivers")]
            for alert in alerts:
                for receiver in receivers:
                    condition = "alert = ? AND receiver = ? ORDER BY id DESC LIMIT 1"
                    latest_messages = _select_messages(db, condition, alert["id"], receiver)
                    if latest_messages and (only_new or latest_messages[0].data == alert):
                        continue
                    if not latest_messages and "ended" in alert and not alert.get("notice"):
                        # On-call tools ignore a resolution unless they saw the alert fire.
                        firing_alert = alert.copy()
                        del firing_alert["ended"]
                        _insert_message(db, receiver, firing_alert, now)
                    _insert_message(db, receiver, alert, now)

    def due_messages(self, now: int) -> list[OutboxMessage]:
        """Returns the messages that are due, oldest first, preserving per-resource order."""
        condition = """due <= ? AND NOT EXISTS (
            SELECT 1 FROM messages AS earlier WHERE earlier.due IS NOT NULL
            AND (earlier.receiver, earlier.resource) = (messages.receiver, messages.resource)
            AND earlier.id < messages.id) ORDER BY id"""
        with transaction(self.path, _SCHEMA) as db:
            return _select_messages(db, condition, now)

    def record(self, message: OutboxMessage, problem: str, now: int, *, retry: bool) -> None:
        """Records a delivery attempt and schedules any retry with exponential backoff."""
        delay = backoff_delay(message.tries, _INITIAL_BACKOFF, _MAX_BACKOFF)
        with transaction(self.path, _SCHEMA) as db:
            db.execute(
                "UPDATE messages SET due = ?, tries = tries + 1, problem = ? WHERE id = ?",
                (now + delay if retry else None, problem, message.id),
            )

    def undelivered_messages(self) -> list[OutboxMessage]:
        """Returns the messages that are pending or were permanently rejected."""
        if not self.path.exists():
            return []
        with transaction(self.path, _SCHEMA) as db:
            return _select_messages(db, "due IS NOT NULL OR problem != '' ORDER BY id")

    def delete_all_except(self, alert_ids: Collection[str]) -> None:
        """Deletes the messages for all alerts that are not in ``alert_ids``."""
        with transaction(self.path, _SCHEMA) as db:
            stored_ids = {
                alert_id for (alert_id,) in db.execute("SELECT DISTINCT alert FROM messages")
            }
            expired_ids = ([alert_id] for alert_id in stored_ids.difference(alert_ids))
            db.executemany("DELETE FROM messages WHERE alert = ?", expired_ids)


def _select_messages(
    db: sqlite3.Connection, condition: str, *values: int | str
) -> list[OutboxMessage]:
    rows = db.execute(f"SELECT {_MESSAGE_COLUMNS} FROM messages WHERE {condition}", values)
    return [
        OutboxMessage(message_id, key, orjson.loads(data), *rest)
        for message_id, key, data, *rest in rows
    ]


def _insert_message(db: sqlite3.Connection, receiver: str, alert: AlertMessage, now: int) -> None:
    db.execute(
        "INSERT INTO messages (receiver, alert, resource, data, due) VALUES (?, ?, ?, ?, ?)",
        (receiver, alert["id"], alert["resource"], orjson.dumps(alert), now),
    )
