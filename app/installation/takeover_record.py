"""The progress of each takeover, in PostgreSQL.

The two clusters may run different versions of Ray, so the database is all that they share. Later
releases must therefore keep reading and writing these rows.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

import orjson

from tondo.app.installation.settings import StateSettings

_SCHEMA = "tondo_clusters"
_CREATE_TABLE = f"""
CREATE SCHEMA IF NOT EXISTS {_SCHEMA};
CREATE TABLE IF NOT EXISTS takeovers (
    successor TEXT PRIMARY KEY, predecessor TEXT NOT NULL, phase TEXT NOT NULL, notes TEXT NOT NULL)
"""
Notes = Mapping[str, Any]
"""JSON data that the old cluster passes to the new one."""


class Phase(StrEnum):
    """The phases of a takeover, in order. It can be cancelled until the new cluster serves."""

    REQUESTED = "requested"
    ACCEPTED = "accepted"  # the old cluster is stopping its control plane
    RELEASED = "released"  # its home is in the object storage
    SERVING = "serving"  # both clusters pass health checks
    SWITCHED = "switched"  # only the new one does
    DRAINED = "drained"  # the old one gets no more requests
    STOPPED = "stopped"
    DONE = "done"
    CANCELLED = "cancelled"


class Participant(StrEnum):
    """A process that holds a lock of this name for as long as it is alive."""

    SUCCESSOR = "tondo_successor"
    PREDECESSOR = "tondo_predecessor"
    CONTROL_PLANE = "tondo_catalog"  # the lock of the catalog's single writer


@dataclass(frozen=True, slots=True)
class Takeover:
    """A move between two Ray sessions. ``predecessor`` is empty until the old one accepts."""

    successor: str
    predecessor: str
    phase: str
    notes: Notes


class TakeoverRecord:
    """A connection to the record. Its methods raise Unavailable while the database is down."""

    def __init__(self, settings: StateSettings) -> None:
        from tondo.app.installation.postgres import LockingSession, PostgresSchema  # an extra

        self._db = LockingSession(PostgresSchema(settings.url, _SCHEMA, settings.password_file))

    def close(self) -> None:
        """Closes the connection, which the other cluster notices."""
        self._db.close()

    def join_as(self, participant: Participant) -> bool:
        """Takes a participant's role. Returns False if another process has it."""
        return self._db.try_lock(participant.value)

    def is_alive(self, participant: Participant) -> bool:
        """Returns whether any process has a participant's role."""
        return self._db.is_locked(participant.value)

    def request(self, successor: str) -> None:
        """Requests a takeover, replacing any requests that were never accepted."""
        self._db.execute(_CREATE_TABLE)
        values = successor, Phase.REQUESTED.value
        self._db.execute("DELETE FROM takeovers WHERE successor = $1 OR phase = $2", values)
        self._db.execute("INSERT INTO takeovers VALUES ($1, '', $2, '{}')", values)

    def accept(self, successor: str, predecessor: str) -> bool:
        """Accepts a request. Returns False if it was cancelled."""
        query = """UPDATE takeovers SET predecessor = $2, phase = $3
            WHERE successor = $1 AND (phase = $4 OR phase = $3 AND predecessor = $2)"""
        values = successor, predecessor, Phase.ACCEPTED.value, Phase.REQUESTED.value
        return self._db.execute(query, values).rowcount > 0

    def advance(self, successor: str, old: str, new: Phase, notes: Notes | None = None) -> bool:
        """Changes the phase. Returns False if the other cluster has chosen another one first."""
        # It also matches the new phase, because a statement is repeated after a lost connection.
        query = """UPDATE takeovers SET phase = $3, notes = coalesce($4, notes)
            WHERE successor = $1 AND phase IN ($2, $3)"""
        text = None if notes is None else orjson.dumps(notes).decode()
        return self._db.execute(query, (successor, str(old), new.value, text)).rowcount > 0

    def get(self, successor: str) -> Takeover:
        """Returns a cluster's latest attempt. Having made none counts as a cancelled one."""
        takeover = self._find("successor = $1", successor)
        return takeover or Takeover(successor, "", Phase.CANCELLED, {})

    def open_request(self) -> Takeover | None:
        """Returns the request of a new cluster that is waiting for a response."""
        takeover = self._find("phase = $1", Phase.REQUESTED.value)
        return takeover if takeover and self.is_alive(Participant.SUCCESSOR) else None

    def is_replaced(self, cluster: str) -> bool:
        """Returns whether a cluster has given up the platform."""
        return bool(self._find("predecessor = $1 AND phase <> $2", cluster, Phase.CANCELLED.value))

    def _find(self, condition: str, *values: str) -> Takeover | None:
        if self._db.execute("SELECT to_regclass('takeovers')").fetchone() == (None,):
            return None
        query = f"SELECT successor, predecessor, phase, notes FROM takeovers WHERE {condition}"
        row = self._db.execute(query, values).fetchone()
        return None if row is None else Takeover(row[0], row[1], row[2], orjson.loads(row[3]))
