"""View ledgers in Cassandra, cached briefly and updated by compare-and-set."""

from __future__ import annotations

import random
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from tondo.features.errors import Unavailable
from tondo.features.online.cassandra.connection import EVERYWHERE, Database, Row, Statement
from tondo.features.online.cassandra.ledger import Ledger, opened, packed
from tondo.features.online.cassandra.turns import Turns
from tondo.features.system.clock import Clock

_TRIES = 60
_FIRST_PAUSE_S, _LONGEST_PAUSE_S = 0.005, 0.25
_FAILURES = 3
_LOOK = "SELECT number, ledger FROM {keyspace}.ledgers WHERE feature_view = ?"
_READ, _READ_AGREED = Statement(_LOOK), Statement(_LOOK, serial=True)
_VIEWS = Statement("SELECT DISTINCT feature_view FROM {keyspace}.ledgers")
_INSERT = Statement(
    "INSERT INTO {keyspace}.ledgers (feature_view, number, ledger) VALUES (?, ?, ?) IF NOT EXISTS",
    idempotent=False,
)
_REPLACE = Statement(
    "UPDATE {keyspace}.ledgers SET number = ?, ledger = ? WHERE feature_view = ? IF number = ?",
    idempotent=False,
)


@dataclass(frozen=True, slots=True)
class Seen:
    """A ledger with its revision number (0 if it is not stored) and read time (UTC µs)."""

    ledger: Ledger
    number: int
    at: int


class Ledgers:
    """The ledgers of all views, for one store."""

    def __init__(self, database: Database, clock: Clock, life_us: int) -> None:
        self._database = database
        self._clock = clock
        self._turns = Turns(life_us)
        self._seen: dict[str, Seen] = {}
        self._lock = threading.Lock()

    def seen(self, views: Iterable[str]) -> dict[str, Seen]:
        """The ledgers of views, from the cache if they are not too old."""
        names, now = list(dict.fromkeys(views)), self._clock.now()
        # Threads do not wait for each other's reads, because their deadlines would add up.
        old = [view for view in names if self._is_due(view, now)]
        if old:
            self._look(old)
        return {view: self._seen[view] for view in names}

    def now(self, view: str) -> Ledger:
        """A view's current ledger."""
        return self._look([view])[0].ledger

    def views(self) -> list[str]:
        """All views that have a ledger."""
        return [view for (view,) in self._database.rows(_VIEWS, ())]

    def change(self, view: str, change: Callable[[Ledger], Ledger]) -> None:
        """Replaces a ledger with the result of ``change``, which may be called several times.

        A change may have been applied even though the response was lost, so every attempt starts
        from the committed state and ``change`` must be idempotent. If several data centers accept
        writes, the newest ledger is updated, because a data center that just recovered may be out
        of date.
        """
        failures = 0
        for attempt in range(_TRIES):
            self._back_off(attempt)
            name, snapshot = self._agreed(view)
            after = change(snapshot.ledger)
            if after == snapshot.ledger:
                return
            try:
                if self._swap(name, view, snapshot.number, packed(view, after)):
                    self._see(view, Seen(after, snapshot.number + 1, snapshot.at))
                    return
            except Unavailable:
                failures += 1
                if failures == _FAILURES:
                    raise
        raise Unavailable(
            f"cannot update the versions of {view}: too many concurrent changes",
            "Check whether other processes are publishing this view.",
        )

    def _back_off(self, attempt: int) -> None:
        """Waits for a random time, longer after each attempt, so that each writer gets its turn."""
        max_delay_s = min(_FIRST_PAUSE_S * 2**attempt, _LONGEST_PAUSE_S)
        if attempt:
            threading.Event().wait(random.uniform(0, max_delay_s))

    def _agreed(self, view: str) -> tuple[str, Seen]:
        """The data center with the latest state of a ledger, and that state."""
        names, now = self._database.data_centres.to_write(), self._clock.now()
        results = self._database.each(names, _READ_AGREED, [(view,)])
        states = {name: _seen(view, rows, now) for name, (rows,) in results.items()}
        latest = max(states, key=lambda name: states[name].number)
        self._see(view, states[latest])
        return latest, states[latest]

    def _swap(self, name: str, view: str, number: int, raw: bytes) -> bool:
        """Replaces the ledger if its state still has this number; returns whether it did.

        If all data centers respond, each of them then has the new state.
        """
        is_home = name == self._database.data_centres.home
        target = EVERYWHERE if is_home and self._database.can_write_everywhere() else name
        if number:
            (rows,) = self._database.at(target, _REPLACE, [(number + 1, raw, view, number)])
        else:
            (rows,) = self._database.at(target, _INSERT, [(view, 1, raw)])
        return bool(rows[0][0])

    def _look(self, views: list[str]) -> list[Seen]:
        """Reads ledgers from one data center, or on first use from all to find the newest."""
        now, names = self._clock.now(), self._database.data_centres.to_read()
        values = [(view,) for view in views]
        if all(view in self._seen for view in views):
            results = [self._database.many(_READ, values)]
        else:
            results = list(self._database.each(names, _READ, values).values())
        for result in results:
            for view, rows in zip(views, result, strict=True):
                self._see(view, _seen(view, rows, now))
        return [self._seen[view] for view in views]

    def _see(self, view: str, snapshot: Seen) -> Seen:
        """Caches a ledger unless a later state is cached; returns the later one."""
        with self._lock:
            current = self._seen.get(view)
            if current is None or current.number <= snapshot.number:
                self._seen[view] = current = snapshot
            return current

    def _is_due(self, view: str, now: int) -> bool:
        snapshot = self._seen.get(view)
        return snapshot is None or self._turns.is_due(view, snapshot.at, now)


def _seen(view: str, rows: list[Row], at: int) -> Seen:
    number, raw = rows[0] if rows else (0, None)
    return Seen(Ledger() if raw is None else opened(view, raw), number, at)
