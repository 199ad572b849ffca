"""View ledgers in Cassandra, cached briefly and updated by compare-and-set."""

from __future__ import annotations

import random
import threading
from collections.abc import Callable, Iterable
from dataclasses import dataclass

from tondo.features.errors import Unavailable
from tondo.features.online.cassandra.connection import ALL_DATA_CENTERS, Database, Row, Statement
from tondo.features.online.cassandra.early_refresh import EarlyRefresh
from tondo.features.online.cassandra.ledger import ViewLedger, pack_ledger, unpack_ledger
from tondo.features.system.clock import Clock

_MAX_ATTEMPTS = 60
_INITIAL_BACKOFF_S, _MAX_BACKOFF_S = 0.005, 0.25
_MAX_FAILURES = 3
_SELECT_LEDGER_CQL = "SELECT number, ledger FROM {keyspace}.ledgers WHERE feature_view = ?"
_READ_LEDGER, _READ_LEDGER_SERIAL = (
    Statement(_SELECT_LEDGER_CQL),
    Statement(_SELECT_LEDGER_CQL, serial=True),
)
_LIST_VIEWS = Statement("SELECT DISTINCT feature_view FROM {keyspace}.ledgers")
_INSERT_LEDGER = Statement(
    "INSERT INTO {keyspace}.ledgers (feature_view, number, ledger) VALUES (?, ?, ?) IF NOT EXISTS",
    idempotent=False,
)
_REPLACE_LEDGER = Statement(
    "UPDATE {keyspace}.ledgers SET number = ?, ledger = ? WHERE feature_view = ? IF number = ?",
    idempotent=False,
)


@dataclass(frozen=True, slots=True)
class CachedLedger:
    """A ledger with its revision number (0 if it is not stored) and read time (UTC µs)."""

    ledger: ViewLedger
    number: int
    at: int


class Ledgers:
    """Reads, caches and updates a store's view ledgers."""

    def __init__(self, database: Database, clock: Clock, life_us: int) -> None:
        self._database = database
        self._clock = clock
        self._early_refresh = EarlyRefresh(life_us)
        self._cache: dict[str, CachedLedger] = {}
        self._lock = threading.Lock()

    def seen(self, views: Iterable[str]) -> dict[str, CachedLedger]:
        """Returns cached ledgers by view, refreshing any that are stale."""
        names, now = list(dict.fromkeys(views)), self._clock.now()
        # Threads do not wait for each other's reads, because their deadlines would add up.
        stale_views = [view for view in names if self._needs_refresh(view, now)]
        if stale_views:
            self._fetch(stale_views)
        return {view: self._cache[view] for view in names}

    def now(self, view: str) -> ViewLedger:
        """Reads a view's ledger from Cassandra, bypassing the cache."""
        return self._fetch([view])[0].ledger

    def views(self) -> list[str]:
        """Returns the names of all views that have a ledger."""
        return [view for (view,) in self._database.rows(_LIST_VIEWS, ())]

    def change(self, view: str, change: Callable[[ViewLedger], ViewLedger]) -> None:
        """Replaces a ledger with the result of ``change``, which may be called several times.

        A change may have been applied even though the response was lost, so every attempt starts
        from the committed state and ``change`` must be idempotent. If several data centers accept
        writes, the newest ledger is updated, because a data center that just recovered may be out
        of date.
        """
        failures = 0
        for attempt in range(_MAX_ATTEMPTS):
            self._back_off(attempt)
            data_center, snapshot = self._read_committed(view)
            new_ledger = change(snapshot.ledger)
            if new_ledger == snapshot.ledger:
                return
            try:
                if self._compare_and_set(
                    data_center, view, snapshot.number, pack_ledger(view, new_ledger)
                ):
                    self._update_cache(
                        view, CachedLedger(new_ledger, snapshot.number + 1, snapshot.at)
                    )
                    return
            except Unavailable:
                failures += 1
                if failures == _MAX_FAILURES:
                    raise
        raise Unavailable(
            f"cannot update the version list of view {view}: too many concurrent changes",
            "Check whether other processes are publishing this view.",
        )

    def _back_off(self, attempt: int) -> None:
        """Sleeps with jittered exponential backoff to reduce contention between writers."""
        max_delay_s = min(_INITIAL_BACKOFF_S * 2**attempt, _MAX_BACKOFF_S)
        if attempt:
            threading.Event().wait(random.uniform(0, max_delay_s))

    def _read_committed(self, view: str) -> tuple[str, CachedLedger]:
        """Returns (data center, ledger) for the newest committed revision."""
        names, now = self._database.data_centres.write_order(), self._clock.now()
        results = self._database.each(names, _READ_LEDGER_SERIAL, [(view,)])
        ledgers = {name: _parse_ledger(view, rows, now) for name, (rows,) in results.items()}
        newest_data_center = max(ledgers, key=lambda name: ledgers[name].number)
        self._update_cache(view, ledgers[newest_data_center])
        return newest_data_center, ledgers[newest_data_center]

    def _compare_and_set(self, data_center: str, view: str, revision: int, raw: bytes) -> bool:
        """Writes the ledger if its stored revision matches. Returns True on success.

        The write targets every data center if all of them are healthy.
        """
        is_home = data_center == self._database.data_centres.home
        target = (
            ALL_DATA_CENTERS if is_home and self._database.can_write_everywhere() else data_center
        )
        if revision:
            (rows,) = self._database.at(
                target, _REPLACE_LEDGER, [(revision + 1, raw, view, revision)]
            )
        else:
            (rows,) = self._database.at(target, _INSERT_LEDGER, [(view, 1, raw)])
        return bool(rows[0][0])

    def _fetch(self, views: list[str]) -> list[CachedLedger]:
        """Reads the ledgers for ``views`` from one data center.

        The first read queries all data centers to find the newest revision.
        """
        now, names = self._clock.now(), self._database.data_centres.read_order()
        values = [(view,) for view in views]
        if all(view in self._cache for view in views):
            results = [self._database.execute_many(_READ_LEDGER, values)]
        else:
            results = list(self._database.each(names, _READ_LEDGER, values).values())
        for result in results:
            for view, rows in zip(views, result, strict=True):
                self._update_cache(view, _parse_ledger(view, rows, now))
        return [self._cache[view] for view in views]

    def _update_cache(self, view: str, snapshot: CachedLedger) -> CachedLedger:
        """Caches a ledger unless a newer revision is cached, and returns the cached ledger."""
        with self._lock:
            cached_ledger = self._cache.get(view)
            if cached_ledger is None or cached_ledger.number <= snapshot.number:
                self._cache[view] = cached_ledger = snapshot
            return cached_ledger

    def _needs_refresh(self, view: str, now: int) -> bool:
        snapshot = self._cache.get(view)
        return snapshot is None or self._early_refresh.is_due(view, snapshot.at, now)


def _parse_ledger(view: str, rows: list[Row], read_at: int) -> CachedLedger:
    revision, raw = rows[0] if rows else (0, None)
    return CachedLedger(
        ViewLedger() if raw is None else unpack_ledger(view, raw), revision, read_at
    )
