"""The positions of heads in Cassandra.

A position is written after the cells of its flush, and read before the cells. So cells may be later
than the position that was read, but never earlier. Positions can therefore be cached for a while,
and each cell has its own position in case it is later.
"""

from __future__ import annotations

import threading
from collections.abc import Sequence

from tondo.features.online.cassandra.cells import Kept, opened_position, packed_position
from tondo.features.online.cassandra.connection import Database, Statement
from tondo.features.online.cassandra.turns import Turns
from tondo.features.online.store import Head
from tondo.features.system.clock import Clock

_READ = Statement("SELECT position FROM {keyspace}.positions WHERE part = ?")
_WRITE = Statement(
    "INSERT INTO {keyspace}.positions (part, position) VALUES (?, ?) USING TIMESTAMP ?"
)
_REMOVE = Statement("DELETE FROM {keyspace}.positions USING TIMESTAMP ? WHERE part = ?")

_REMOVED = (1 << 63) - 1  # names of parts are never reused, so nothing is written after it
_REMEMBERED = 10_000
NOTHING = Kept(Head())


class Positions:
    """The positions of all heads, for one store."""

    def __init__(self, database: Database, clock: Clock, life_us: int) -> None:
        self._database = database
        self._clock = clock
        self._turns = Turns(life_us)
        self._seen: dict[str, tuple[int, Kept]] = {}
        self._lock = threading.Lock()

    def seen(self, view: str, parts: Sequence[str]) -> list[Kept]:
        """The positions of a view's heads, from the cache if they are not too old."""
        now = self._clock.now()
        old = [part for part in parts if self._is_due(part, now)]
        # On first use, query every data center: one that just recovered may be behind.
        names = () if self._seen.keys() >= set(old) else self._database.data_centres.to_read()
        new = dict(zip(old, self._look(view, old, names), strict=True)) if old else {}
        return [new.get(part) or self._seen.get(part, (0, NOTHING))[1] for part in parts]

    def now(self, view: str, part: str) -> Kept:
        """A head's current position: the latest one in any data center."""
        return self._look(view, [part], self._database.data_centres.to_write())[0]

    def write(self, part: str, position: Kept) -> None:
        """Writes a head's position; an earlier one changes nothing."""
        self._database.write(_WRITE, [(part, packed_position(position), position.timestamp)])
        self._see(part, position, self._clock.now())

    def remove(self, part: str) -> None:
        """Removes a head's position permanently."""
        self._database.write(_REMOVE, [(_REMOVED, part)])
        self._seen.pop(part, None)

    def _look(self, view: str, parts: list[str], names: Sequence[str] = ()) -> list[Kept]:
        """Reads positions from these data centers, or else from the first that responds."""
        now = self._clock.now()
        if len(self._seen) > _REMEMBERED:  # most are of removed versions
            self._seen.clear()
        values = [(part,) for part in parts]
        if names:
            results = list(self._database.each(names, _READ, values).values())
        else:
            results = [self._database.many(_READ, values)]
        latest: dict[str, Kept] = {}
        for result in results:
            for part, rows in zip(parts, result, strict=True):
                position = opened_position(rows[0][0], view) if rows else NOTHING
                latest[part] = self._see(part, position, now)
        return [latest[part] for part in parts]

    def _see(self, part: str, position: Kept, now: int) -> Kept:
        with self._lock:
            current = self._seen.get(part, (0, NOTHING))[1]
            if position.order < current.order:
                position = current
            self._seen[part] = now, position
            return position

    def _is_due(self, part: str, now: int) -> bool:
        entry = self._seen.get(part)
        return entry is None or self._turns.is_due(part, entry[0], now)
