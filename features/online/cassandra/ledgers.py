"""The ledgers in Cassandra: cached for a moment, and changed by compare-and-set."""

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
    """A ledger, the number of its state (0 if there is none), and when it was read, UTC µs."""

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
        # Threads do not wait for each other's answers, because their deadlines would add up.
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
        """Replaces a ledger by the result of ``change``, which may be called several times.

        If an answer is lost, the change may have been made. So every attempt starts from what the
        replicas have agreed on, and repeating a change does nothing. If several data centres accept
        writes, the one with the latest ledger is changed, because one that has just come back may
        have an older one.
        """
        failures = 0
        for tried in range(_TRIES):
            self._back_off(tried)
            name, seen = self._agreed(view)
            after = change(seen.ledger)
            if after == seen.ledger:
                return
            try:
                if self._swap(name, view, seen.number, packed(view, after)):
                    self._see(view, Seen(after, seen.number + 1, seen.at))
                    return
            except Unavailable:
                failures += 1
                if failures == _FAILURES:
                    raise
        raise Unavailable(
            f"the versions of {view} change faster than they can be replaced",
            "Check which other processes publish it.",
        )

    def _back_off(self, tried: int) -> None:
        """Waits for a random time, longer after each attempt, so that each writer gets its turn."""
        longest = min(_FIRST_PAUSE_S * 2**tried, _LONGEST_PAUSE_S)
        if tried:
            threading.Event().wait(random.uniform(0, longest))

    def _agreed(self, view: str) -> tuple[str, Seen]:
        """The data centre with the latest state of a ledger, and that state."""
        names, now = self._database.data_centres.to_write(), self._clock.now()
        answers = self._database.each(names, _READ_AGREED, [(view,)])
        states = {name: _seen(view, rows, now) for name, (rows,) in answers.items()}
        latest = max(states, key=lambda name: states[name].number)
        self._see(view, states[latest])
        return latest, states[latest]

    def _swap(self, name: str, view: str, number: int, raw: bytes) -> bool:
        """Replaces the ledger if its state still has this number; returns whether it did.

        If all data centres answer, each of them then has the new state.
        """
        is_home = name == self._database.data_centres.home
        place = EVERYWHERE if is_home and self._database.can_write_everywhere() else name
        if number:
            (rows,) = self._database.at(place, _REPLACE, [(number + 1, raw, view, number)])
        else:
            (rows,) = self._database.at(place, _INSERT, [(view, 1, raw)])
        return bool(rows[0][0])

    def _look(self, views: list[str]) -> list[Seen]:
        """Reads ledgers from one data centre; the first time from all, to find the latest state."""
        now, names = self._clock.now(), self._database.data_centres.to_read()
        values = [(view,) for view in views]
        if all(view in self._seen for view in views):
            answers = [self._database.many(_READ, values)]
        else:
            answers = list(self._database.each(names, _READ, values).values())
        for answer in answers:
            for view, rows in zip(views, answer, strict=True):
                self._see(view, _seen(view, rows, now))
        return [self._seen[view] for view in views]

    def _see(self, view: str, seen: Seen) -> Seen:
        """Caches a ledger unless a later state is cached; returns the later one."""
        with self._lock:
            known = self._seen.get(view)
            if known is None or known.number <= seen.number:
                self._seen[view] = known = seen
            return known

    def _is_due(self, view: str, now: int) -> bool:
        seen = self._seen.get(view)
        return seen is None or self._turns.is_due(view, seen.at, now)


def _seen(view: str, rows: list[Row], at: int) -> Seen:
    number, raw = rows[0] if rows else (0, None)
    return Seen(Ledger() if raw is None else opened(view, raw), number, at)
