"""The model registry's append-only, hash-chained audit log."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Any

import orjson

from tondo.features.errors import DamagedData

GENESIS_HASH = "0" * 64


@dataclass(frozen=True, slots=True)
class AuditEntry:
    """An audit log entry for one registry change. ``at`` is its timestamp in UTC µs.

    ``hash`` covers this entry and ``previous``, the hash of the entry before it.
    """

    position: int
    at: int
    actor: str
    action: str
    subject: str
    data: Mapping[str, Any]
    previous: str
    hash: str


def next_entry(
    last_entry: AuditEntry | None,
    *,
    at: int,
    actor: str,
    action: str,
    subject: str,
    data: Mapping[str, Any],
) -> AuditEntry:
    """Creates the audit entry that follows ``last_entry``."""
    position, previous_hash = (
        (last_entry.position + 1, last_entry.hash) if last_entry else (1, GENESIS_HASH)
    )
    digest = _hash_entry(previous_hash, position, at, actor, action, subject, data)
    return AuditEntry(position, at, actor, action, subject, data, previous_hash, digest)


def verify_chain(entries: Iterable[AuditEntry]) -> int:
    """Verifies and counts the entries. Raises DamagedData if any was modified or removed."""
    position, previous_hash = 0, GENESIS_HASH
    for entry in entries:
        position += 1
        digest = _hash_entry(
            previous_hash, position, entry.at, entry.actor, entry.action, entry.subject, entry.data
        )
        if (entry.position, entry.previous, entry.hash) != (position, previous_hash, digest):
            raise DamagedData(
                f"the audit log was changed at entry {position}",
                "Compare it with a backup. The entries before this one are intact.",
            )
        previous_hash = entry.hash
    return position


def _hash_entry(previous_hash: str, *parts: Any) -> str:
    content = orjson.dumps([previous_hash, *parts], option=orjson.OPT_SORT_KEYS)
    return hashlib.sha256(content).hexdigest()


def recorded_state(entries: Iterable[AuditEntry]) -> dict[tuple[str, Any], Any]:
    """Replays audit entries and returns the expected registry state, keyed by kind and name."""
    state: dict[tuple[str, Any], Any] = {}
    for entry in entries:
        subject, data = entry.subject, entry.data
        if entry.action == "create":
            state["version", subject] = data["content"]
        elif entry.action == "move_alias":
            state["alias", (subject, data["alias"])] = data["to"]
        elif entry.action == "label":
            state |= {("label", (subject, name)): text for name, text in data["labels"].items()}
        else:
            state["pruned", subject] = entry.at if entry.action == "prune" else None
    return {name: value for name, value in state.items() if value is not None}
