"""The SLO ledger: each model's request counts by outcome, over time."""

from __future__ import annotations

import sqlite3
import threading
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import orjson

from tondo.app.installation.small_database import transaction
from tondo.app.monitoring.slo.policy.downtime import Downtime, estimate_lost_requests, find_downtime
from tondo.app.monitoring.slo.policy.service_levels import RECENT_WINDOW, SLO_WINDOW, SloCounts
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.serving.front_door.report import Report

RequestCounters = Mapping[str, Mapping[str, Sequence[int]]]
"""Cumulative (successful, failed, late) request counts, by replica or proxy and then model."""
_CountsRow = tuple[int, str, int, int, int]
"""A (timestamp, model, successful, failed, late) row of request counts."""
BUCKET_SIZE = 5 * MINUTE
"""The interval that one row covers. After a day, rows are merged into hours."""
_SCHEMA_VERSION = 2
"""The schema version. Opening an unnumbered (version 1) file adds the downtime tables."""
_RETENTION = 90 * DAY
_SCHEMA = """
CREATE TABLE IF NOT EXISTS spans (
    at INTEGER, model TEXT, answered INTEGER, failed INTEGER, late INTEGER,
    PRIMARY KEY (model, at)) WITHOUT ROWID;
CREATE INDEX IF NOT EXISTS spans_by_time ON spans (at);
CREATE TABLE IF NOT EXISTS replicas (
    replica TEXT, model TEXT, answered INTEGER, failed INTEGER, late INTEGER,
    PRIMARY KEY (replica, model)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS sums (
    length INTEGER, model TEXT, answered INTEGER, failed INTEGER, late INTEGER,
    PRIMARY KEY (length, model)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS summed (length INTEGER PRIMARY KEY, at INTEGER);
CREATE TABLE IF NOT EXISTS observed (id INTEGER PRIMARY KEY, until INTEGER);
CREATE TABLE IF NOT EXISTS downtime (start INTEGER PRIMARY KEY, until INTEGER, share REAL);
CREATE TABLE IF NOT EXISTS estimates (
    at INTEGER, model TEXT, failed INTEGER, PRIMARY KEY (at, model)) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS readings (at INTEGER, uptime REAL, failed INTEGER, counts BLOB);
"""
"""``readings`` stores the last minute's count increments. Only proxy readings set ``uptime``."""
_REFRESH_INTERVALS = {RECENT_WINDOW: BUCKET_SIZE, SLO_WINDOW: HOUR}
"""The windows that have running totals, and how often each total is recomputed."""
_UPSERT_CLAUSE = """ON CONFLICT DO UPDATE SET answered = answered + excluded.answered,
    failed = failed + excluded.failed, late = late + excluded.late"""
_DOWNSAMPLE_QUERY = f"""INSERT INTO spans
    SELECT at / {HOUR} * {HOUR}, model, SUM(answered), SUM(failed), SUM(late) FROM spans
    WHERE at < ? AND at % {HOUR} GROUP BY 1, 2 {_UPSERT_CLAUSE}"""


@dataclass(frozen=True, slots=True)
class Coverage:
    """The extent of request monitoring and the downtime within the SLO window.

    ``until`` is the time of the last observation (UTC µs). ``estimates`` contains the failures
    inferred from downtime, keyed by window (``RECENT_WINDOW`` or ``SLO_WINDOW``) and then by model.
    ``rates`` is each model's request rate (per µs) just before ``until``.
    """

    until: int | None = None
    downtime: Sequence[Downtime] = ()
    estimates: Mapping[int, Mapping[str, int]] = field(default_factory=dict)
    rates: Mapping[str, float] = field(default_factory=dict)


class SloLedger:
    """Aggregates proxy and replica request counts, plus failures estimated from downtime."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._last_seen: dict[str, int] = {}
        self._compacted_at = self._first_write_at = 0
        self._lock = threading.Lock()

    def add(self, read: RequestCounters, now: int) -> None:
        """Records the increase in the replicas' counters since the last call. ``now`` is UTC µs."""
        with self._write_transaction(read, now) as db:
            _record_reading(db, _record_increments(db, read, now), now, uptime=None)

    def observe(self, reports: Sequence[Report], now: int) -> None:
        """Records the request counts and downtime from new proxy reports.

        Requests cannot be counted during downtime, so failures are estimated from each model's
        request rate in the last minute of uptime.
        """
        if not any(report.up for report in reports):
            return
        counters = {report.id: report.counts for report in reports}
        with self._write_transaction(counters, now) as db:
            start = _observed_until(db) or min(report.up[0][0] for report in reports if report.up)
            end = max(start, *(report.at for report in reports))
            periods = list(find_downtime(reports, start, end))
            uptime = end - start - sum(period.length() for period in periods)
            _record_reading(db, _record_increments(db, counters, now), now, uptime)
            if periods:
                _add_downtime(db, periods, now)
            db.execute("INSERT OR REPLACE INTO observed VALUES (0, ?)", (end,))

    @contextmanager
    def _write_transaction(
        self, counters: RequestCounters, now: int
    ) -> Iterator[sqlite3.Connection]:
        with self._lock, transaction(self._path, _SCHEMA) as db:
            db.execute("BEGIN IMMEDIATE")  # `tondo down` writes too
            if not self._first_write_at:
                db.execute(f"PRAGMA user_version = {_SCHEMA_VERSION}")
            yield db
            self._last_seen |= dict.fromkeys(counters, now)
            self._first_write_at = self._first_write_at or now
            if now - self._compacted_at >= HOUR:
                self._compact(db, now)
            for window, refresh_interval in _REFRESH_INTERVALS.items():
                if now - _totals_updated_at(db, window) >= refresh_interval:
                    _recompute_totals(db, window, now)

    def _compact(self, db: sqlite3.Connection, now: int) -> None:
        """Downsamples old rows, and deletes expired rows and inactive replicas."""
        replicas = [replica for (replica,) in db.execute("SELECT DISTINCT replica FROM replicas")]
        last_seen = {
            replica: self._last_seen.get(replica, self._first_write_at) for replica in replicas
        }
        expired_replicas = [
            (replica,)
            for replica, seen_at in last_seen.items()
            if seen_at < self._compacted_at - HOUR
        ]
        db.executemany("DELETE FROM replicas WHERE replica = ?", expired_replicas)
        self._last_seen, self._compacted_at = last_seen, now
        db.execute("DELETE FROM downtime WHERE until < ?", (now - _RETENTION,))
        db.execute("DELETE FROM estimates WHERE at < ?", (now - _RETENTION,))
        yesterday = (now - DAY) // HOUR * HOUR
        db.execute(_DOWNSAMPLE_QUERY, (yesterday,))
        db.execute(f"DELETE FROM spans WHERE at < ? AND at % {HOUR}", (yesterday,))
        db.execute("DELETE FROM spans WHERE at < ?", (now - _RETENTION,))

    def counts_since(self, start: int) -> dict[str, SloCounts]:
        """Returns each model's request counts since ``start`` (UTC µs)."""
        query = """SELECT model, SUM(answered), SUM(failed), SUM(late) FROM spans
            WHERE at >= ? GROUP BY model"""
        rows = self._fetch_rows(query, start // BUCKET_SIZE * BUCKET_SIZE)
        return {model: SloCounts(*counts) for model, *counts in rows}

    def recent_counts(self, window: int, now: int) -> dict[str, SloCounts]:
        """Returns each model's request counts for the last ``window`` µs.

        ``window`` must be ``RECENT_WINDOW`` or ``SLO_WINDOW``. The counts come from running totals,
        which may include up to one extra refresh interval.
        """
        if not self._path.exists():
            return {}
        with transaction(self._path, _SCHEMA) as db:
            if now - _totals_updated_at(db, window) < 2 * _REFRESH_INTERVALS[window]:
                query = "SELECT model, answered, failed, late FROM sums WHERE length = ?"
                return {
                    model: SloCounts(*counts) for model, *counts in db.execute(query, (window,))
                }
        return self.counts_since(now - window)  # no replica has reported since then

    def model_counts(self, model: str, at: int) -> SloCounts:
        """Returns one model's request counts since ``at`` (UTC µs)."""
        query = """SELECT TOTAL(answered), TOTAL(failed), TOTAL(late) FROM spans
            WHERE model = ? AND at >= ?"""
        rows = self._fetch_rows(query, model, at // BUCKET_SIZE * BUCKET_SIZE)
        return SloCounts(*map(int, rows[0])) if rows else SloCounts()

    def course(self, model: str, start: int) -> list[tuple[int, SloCounts]]:
        """Returns a model's request counts since ``start`` (UTC µs), by time bucket."""
        query = """SELECT at, answered, failed, late FROM spans
            WHERE model = ? AND at >= ? ORDER BY at"""
        return [
            (bucket_start, SloCounts(*counts))
            for bucket_start, *counts in self._fetch_rows(query, model, start)
        ]

    def last_minute_counts(self, now: int) -> dict[str, SloCounts]:
        """Returns the last minute's request counts for each model that had failures."""
        if not self._fetch_rows(
            "SELECT 1 FROM readings WHERE at > ? AND failed LIMIT 1", now - MINUTE
        ):
            return {}
        success_counts, failure_counts = Counter[str](), Counter[str]()
        for (counts,) in self._fetch_rows("SELECT counts FROM readings WHERE at > ?", now - MINUTE):
            for model, (successes, failures) in orjson.loads(counts).items():
                success_counts[model] += successes
                failure_counts[model] += failures
        return {
            model: SloCounts(success_counts[model], count)
            for model, count in failure_counts.items()
            if count
        }

    def coverage(self, now: int, *, has_rates: bool = False) -> Coverage:
        """Returns the observed period and its downtime.

        Request rates are slow to compute, so they are included only if ``has_rates`` is true.
        """
        if not self._path.exists():
            return Coverage()
        with transaction(self._path, _SCHEMA) as db:
            periods = db.execute("SELECT * FROM downtime WHERE until > ?", (now - SLO_WINDOW,))
            return Coverage(
                _observed_until(db),
                [Downtime(*period) for period in periods],
                {window: _estimated_failures(db, window, now) for window in _REFRESH_INTERVALS},
                _request_rates(db) if has_rates else {},
            )

    def _fetch_rows(self, query: str, *values: str | int) -> list[tuple[Any, ...]]:
        if not self._path.exists():
            return []
        with transaction(self._path, _SCHEMA) as db:
            return db.execute(query, values).fetchall()


def _record_increments(
    db: sqlite3.Connection, counters: RequestCounters, now: int
) -> list[_CountsRow]:
    """Stores and returns the counter increments since the previous reading."""
    rows, totals = list[_CountsRow](), []
    query = "SELECT model, answered, failed, late FROM replicas WHERE replica = ?"
    for replica, models in counters.items():
        previous_by_model = {model: counts for model, *counts in db.execute(query, (replica,))}
        for model, counts in models.items():
            previous_counts = previous_by_model.get(model, (0, 0, 0))
            answered, failed, late = (
                new - old for new, old in zip(counts, previous_counts, strict=True)
            )
            # A negative delta means that another writer already stored a newer report.
            if (answered or failed or late) and min(answered, failed, late) >= 0:
                rows.append((now // BUCKET_SIZE * BUCKET_SIZE, model, answered, failed, late))
                totals.append((replica, model, *counts))
    db.executemany("INSERT OR REPLACE INTO replicas VALUES (?, ?, ?, ?, ?)", totals)
    _add_rows(db, rows, now)
    return rows


def _add_rows(db: sqlite3.Connection, rows: Sequence[_CountsRow], now: int) -> None:
    db.executemany(f"INSERT INTO spans VALUES (?, ?, ?, ?, ?) {_UPSERT_CLAUSE}", rows)
    for window in _REFRESH_INTERVALS:
        start = _totals_start(db, window, now)
        sums = [(window, *row[1:]) for row in rows if row[0] >= start]
        db.executemany(f"INSERT INTO sums VALUES (?, ?, ?, ?, ?) {_UPSERT_CLAUSE}", sums)


def _record_reading(
    db: sqlite3.Connection, rows: Iterable[_CountsRow], now: int, uptime: float | None
) -> None:
    """Stores the latest request counts and evicts readings older than one minute.

    Age is measured in uptime, or in wall-clock time if ``uptime`` is None.
    """
    counts: dict[str, tuple[int, int]] = {}
    for _, model, answered, failed, _ in rows:
        previous_counts = counts.get(model, (0, 0))
        counts[model] = previous_counts[0] + answered, previous_counts[1] + failed
    if counts or uptime:
        reading = now, uptime, sum(failed for _, failed in counts.values()), orjson.dumps(counts)
        db.execute("INSERT INTO readings VALUES (?, ?, ?, ?)", reading)
    uptime_query = "SELECT TOTAL(uptime) FROM readings AS later WHERE later.rowid > readings.rowid"
    expiry_condition = f"at <= ? AND (uptime IS NULL OR ({uptime_query}) >= {MINUTE})"
    db.execute(f"DELETE FROM readings WHERE {expiry_condition}", (now - MINUTE,))


def _request_rates(db: sqlite3.Connection) -> dict[str, float]:
    """Returns each model's request rate (per µs) over the last minute of uptime."""
    requests, total_uptime = Counter[str](), 0.0
    for uptime, counts in db.execute("SELECT uptime, counts FROM readings WHERE uptime NOT NULL"):
        total_uptime += uptime
        requests.update({model: sum(outcomes) for model, outcomes in orjson.loads(counts).items()})
    return (
        {model: count / total_uptime for model, count in requests.items()} if total_uptime else {}
    )


def _add_downtime(db: sqlite3.Connection, periods: Sequence[Downtime], now: int) -> None:
    for start, end, fraction in periods:
        extend_query = "UPDATE downtime SET until = ? WHERE until = ? AND share = ?"
        if not db.execute(extend_query, (end, start, fraction)).rowcount:
            db.execute("INSERT INTO downtime VALUES (?, ?, ?)", (start, end, fraction))
    # Use coarser buckets for older downtime, or a long outage could produce millions of rows.
    steps = ((DAY, _RETENTION), (HOUR, DAY), (BUCKET_SIZE, RECENT_WINDOW + BUCKET_SIZE))
    boundaries = {
        boundary
        for step, lookback in steps
        for boundary in range((now - lookback) // step * step, now, step)
    }
    failures = estimate_lost_requests(periods, _request_rates(db), sorted(boundaries))
    rows = [
        (timestamp // BUCKET_SIZE * BUCKET_SIZE, model, 0, failed, 0)
        for timestamp, model, failed in failures
    ]
    _add_rows(db, rows, now)
    upsert_clause = "ON CONFLICT DO UPDATE SET failed = failed + excluded.failed"
    estimate_rows = [(timestamp, model, failed) for timestamp, model, _, failed, _ in rows]
    db.executemany(f"INSERT INTO estimates VALUES (?, ?, ?) {upsert_clause}", estimate_rows)


def _estimated_failures(db: sqlite3.Connection, window: int, now: int) -> dict[str, int]:
    """Returns the estimated failures included in a window's running total, by model."""
    query = """SELECT model, SUM(failed) FROM estimates
        WHERE at >= :start AND at - at % :step >= :start GROUP BY model"""
    values = {"start": _totals_start(db, window, now), "step": _REFRESH_INTERVALS[window]}
    return dict(db.execute(query, values))


def _observed_until(db: sqlite3.Connection) -> int | None:
    row = db.execute("SELECT until FROM observed").fetchone()
    return row[0] if row else None


def _totals_start(db: sqlite3.Connection, window: int, now: int) -> int:
    """Returns the start time (UTC µs) of a window's running total."""
    updated_at = _totals_updated_at(db, window)
    return (
        ((updated_at if now - updated_at < 2 * _REFRESH_INTERVALS[window] else now) - window)
        // BUCKET_SIZE
        * BUCKET_SIZE
    )


def _totals_updated_at(db: sqlite3.Connection, window: int) -> int:
    """Returns when a window's running total was last recomputed (UTC µs)."""
    row = db.execute("SELECT at FROM summed WHERE length = ?", (window,)).fetchone()
    return row[0] if row else 0


def _recompute_totals(db: sqlite3.Connection, window: int, now: int) -> None:
    """Recomputes the running totals for the window of ``window`` µs."""
    db.execute("DELETE FROM sums WHERE length = ?", (window,))
    totals_query = "SELECT ?, model, SUM(answered), SUM(failed), SUM(late) FROM spans"
    window_start = (now - window) // BUCKET_SIZE * BUCKET_SIZE
    db.execute(
        f"INSERT INTO sums {totals_query} WHERE at >= ? GROUP BY model", (window, window_start)
    )
    db.execute("INSERT OR REPLACE INTO summed VALUES (?, ?)", (window, now))
