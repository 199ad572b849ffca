"""A hash chain over the catalog's events, which makes the audit log tamper-evident."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import orjson

from tondo.app.catalog.schema import RESOURCE_BYTES_SQL
from tondo.app.errors import DamagedData
from tondo.training.gallery.audit import AuditEntry, next_entry, verify_chain
from tondo.training.gallery.database import SqlConnection

FORMAT_VERSION = 2
"""The catalog format version. Version 2 introduced hash-chained events."""
CONTENT_DIGEST_KEY = "content"
"""The event data key that holds the digest of the written resource."""
SEAL_ACTION = "seal"
"""The event action that marks the migration of a legacy audit log to the hash chain."""
_SELECT_EVENTS = (
    "SELECT position, at, kind, name, action, actor, generation, data, previous, hash FROM events"
)


@dataclass(frozen=True, slots=True)
class ChainVerification:
    """The result of verifying the audit log.

    ``events`` is the event count. ``since`` is the time (UTC µs) from which the hash chain protects
    events: 0 if it covers all of them, None if it covers none yet.
    """

    events: int
    since: int | None


def append(
    db: SqlConnection,
    kind: str,
    name: str,
    *,
    at: int,
    action: str,
    actor: str,
    generation: int,
    data: Mapping[str, Any],
) -> None:
    """Appends an event and links it to the previous event's hash."""
    row = db.execute(f"{_SELECT_EVENTS} ORDER BY position DESC LIMIT 1").fetchone()
    entry = next_entry(
        _parse_entry(row) if row else None,
        at=at,
        actor=actor,
        action=action,
        subject=f"{kind}/{name}",
        data={"generation": generation, "data": data},
    )
    values = (entry.position, at, kind, name, action, actor, generation, orjson.dumps(data))
    query = "INSERT INTO events VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10)"
    db.execute(query, (*values, entry.previous, entry.hash))


def upgrade(db: SqlConnection, now: int) -> None:
    """Adds legacy events to the hash chain, within the caller's transaction.

    A final seal event records the current digest of every resource.
    """
    if db.format_version() >= FORMAT_VERSION:
        return
    if not _is_chained(db):
        db.execute("ALTER TABLE events ADD COLUMN previous TEXT")
        db.execute("ALTER TABLE events ADD COLUMN hash TEXT")
        chained_entry = None
        for row in db.execute(f"{_SELECT_EVENTS} ORDER BY position").fetchall():
            entry = _parse_entry(row)
            chained_entry = next_entry(
                chained_entry,
                at=entry.at,
                actor=entry.actor,
                action=entry.action,
                subject=entry.subject,
                data=entry.data,
            )
            query = "UPDATE events SET previous = $1, hash = $2 WHERE position = $3"
            db.execute(query, (chained_entry.previous, chained_entry.hash, entry.position))
        data = {"resources": _digests(db)}
        append(
            db, "Catalog", "events", at=now, action=SEAL_ACTION, actor="", generation=0, data=data
        )
    db.set_format_version(FORMAT_VERSION)


def verify(db: SqlConnection) -> ChainVerification:
    """Verifies the hash chain and checks each resource against its last recorded digest.

    Raises DamagedData at the first event that was changed, removed or added.
    """
    if not _is_chained(db):
        return ChainVerification(db.execute("SELECT count(*) FROM events").fetchone()[0], None)
    count = verify_chain(map(_parse_entry, db.execute(f"{_SELECT_EVENTS} ORDER BY position")))
    sequence_row = db.execute("SELECT seq FROM sqlite_sequence WHERE name = 'events'").fetchone()
    if sequence_row is not None and sequence_row[0] != count:
        raise DamagedData(
            f"the audit log is truncated after entry {count} of {sequence_row[0]}", _RESTORE_HINT
        )
    expected_digests, actual_digests = _recorded_digests(db), _digests(db)
    for address in sorted(expected_digests.keys() | actual_digests.keys()):
        if expected_digests.get(address) != actual_digests.get(address):
            raise DamagedData(f"{address} does not match the audit log", _RESTORE_HINT)
    seal_row = db.execute("SELECT max(at) FROM events WHERE action = $1", (SEAL_ACTION,)).fetchone()
    return ChainVerification(count, seal_row[0] or 0)


_RESTORE_HINT = "Compare the catalog with a backup."


def resource_digest(resource: bytes) -> str:
    """Returns the SHA-256 digest of a serialized resource."""
    return hashlib.sha256(resource).hexdigest()


def _recorded_digests(db: SqlConnection) -> dict[str, str]:
    """Replays the events and returns each resource's expected digest, keyed by address."""
    digests: dict[str, str] = {}
    query = "SELECT kind || '/' || name, action, data FROM events"
    changes_query = (
        f"{query} WHERE action IN ('create', 'update', 'delete', '{SEAL_ACTION}') ORDER BY position"
    )
    for address, action, blob in db.execute(changes_query):
        data = orjson.loads(blob)
        if action == SEAL_ACTION:
            digests = data["resources"]
        elif action == "delete":
            digests.pop(address, None)
        else:
            digests[address] = data.get(CONTENT_DIGEST_KEY, "")
    return digests


def _digests(db: SqlConnection) -> dict[str, str]:
    rows = db.execute(
        f"SELECT kind || '/' || name, {RESOURCE_BYTES_SQL[db.dialect]} FROM resources"
    )
    return {address: resource_digest(resource) for address, resource in rows}


def _is_chained(db: SqlConnection) -> bool:
    columns = db.execute("SELECT * FROM events LIMIT 0").description
    return "hash" in [column[0] for column in columns]


def _parse_entry(row: tuple[Any, ...]) -> AuditEntry:
    position, timestamp, kind, name, action, actor, generation, data, previous_hash, entry_hash = (
        row
    )
    try:
        content = orjson.loads(data)
    except orjson.JSONDecodeError:
        content = None  # fails the hash check
    payload = {"generation": generation, "data": content}
    return AuditEntry(
        position, timestamp, actor, action, f"{kind}/{name}", payload, previous_hash, entry_hash
    )
