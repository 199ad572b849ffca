"""Keeps what a process has computed from the catalog until the resources behind it change.

An entry remembers the last event that it has seen, so checking it costs only the events since. The
event's hash covers the whole history, which tells a restored catalog from a continued one.
"""

from __future__ import annotations

import threading
from collections import OrderedDict
from collections.abc import Callable, Hashable, Sequence
from contextlib import nullcontext
from typing import Any, cast

from tondo.training.gallery.database import SqlConnection
from tondo.training.gallery.placeholders import placeholders

_MAX_ENTRIES = 128
_LAST_EVENT_SQL = "SELECT position, hash FROM events ORDER BY position DESC LIMIT 1"
# || keeps SQLite from using the index of kinds, which has all their events.
_CHANGE_SQL = """SELECT 1 FROM events WHERE position > $1
    AND action IN ('create', 'update', 'delete') AND kind || '' IN ({}) LIMIT 1"""

_entries = OrderedDict[Hashable, tuple[tuple[int, str], Any]]()
_lock = threading.Lock()


def reuse[T](db: SqlConnection, key: Hashable, kinds: Sequence[str], compute: Callable[[], T]) -> T:
    """Returns the value for a key, computed again only if a resource of these kinds has changed."""
    seen_event, value = _entries.get(key, (None, None))
    if seen_event is None or seen_event != _last_event(db):
        with nullcontext() if db.in_transaction else db.snapshot():
            last_event = _last_event(db)
            if seen_event is None or _has_changed(db, kinds, *seen_event):
                value = compute()
        seen_event = last_event
    if seen_event is not None:
        with _lock:
            _entries[key] = seen_event, value
            _entries.move_to_end(key)
            if len(_entries) > _MAX_ENTRIES:
                _entries.popitem(last=False)
    return cast(T, value)


def _last_event(db: SqlConnection) -> tuple[int, str] | None:
    row = db.execute(_LAST_EVENT_SQL).fetchone()
    return (row[0], row[1]) if row else None


def _has_changed(db: SqlConnection, kinds: Sequence[str], position: int, digest: str) -> bool:
    seen = db.execute("SELECT hash FROM events WHERE position = $1", (position,)).fetchone()
    if seen is None or seen[0] != digest:
        return True
    query = _CHANGE_SQL.format(placeholders(len(kinds), start=2))
    return db.execute(query, (position, *kinds)).fetchone() is not None
