"""Stores histograms of each model's inputs and predictions over time."""

from __future__ import annotations

import sqlite3
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from pathlib import Path

import numpy as np
import orjson

from tondo.app.installation.small_database import transaction
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.serving.monitoring.input_counts import Counts, NamedCounts

_MIN_BUCKETS = 3
"""The minimum number of time buckets per query, which limits rounding error at the edges."""
_BUCKET_RETENTIONS = (
    (5 * MINUTE, _MIN_BUCKETS * HOUR),
    (HOUR, _MIN_BUCKETS * DAY),
    (DAY, 90 * DAY),
)
"""The (bucket length, retention) of each time resolution, in µs.

Each resolution is retained until the next coarser one can cover the same period.
"""
_SCHEMA = """
CREATE TABLE IF NOT EXISTS columns (digest TEXT PRIMARY KEY, names BLOB) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS spans (
    digest TEXT, length INTEGER, at INTEGER, counts BLOB, PRIMARY KEY (digest, length, at));
CREATE INDEX IF NOT EXISTS spans_by_age ON spans (length, at);
"""
_COLUMNS_QUERY = """
SELECT names, min(at) FROM columns JOIN spans USING (digest)
WHERE digest = ? AND length = ? GROUP BY digest"""
"""Selects a model's column names and the first day that has counts."""
_COUNTS_QUERY = "SELECT counts FROM spans WHERE digest = ? AND length = ? AND at = ?"
_DELETE_UNUSED_COLUMNS = """
DELETE FROM columns WHERE digest = ?
AND NOT EXISTS (SELECT 1 FROM spans WHERE digest = columns.digest)"""


@dataclass(frozen=True, slots=True, eq=False)
class InputHistograms:
    """Per-column histograms of a model's inputs and predictions over a time range (UTC µs)."""

    start: int
    end: int
    counts: Mapping[str, Counts]

    @property
    def rows(self) -> int:
        """The number of rows that the histograms summarize."""
        return max((int(histogram.sum()) for histogram in self.counts.values()), default=0)


@dataclass(frozen=True, slots=True)
class InputLedger:
    """Aggregates the replicas' input histograms by package digest. Safe for concurrent writers."""

    path: Path

    def add(self, counted: Iterable[Mapping[str, NamedCounts]], now: int) -> None:
        """Adds the counts that replicas collected up to ``now`` (UTC µs)."""
        merged_counts: dict[str, NamedCounts] = {}
        for replica in counted:
            for digest, (names, counts) in replica.items():
                previous_counts = merged_counts[digest][1] if digest in merged_counts else 0
                merged_counts[digest] = names, counts + previous_counts
        if not merged_counts:
            return
        with transaction(self.path, _SCHEMA) as db:
            db.execute("BEGIN IMMEDIATE")  # make the read-modify-write atomic
            for digest, (names, counts) in merged_counts.items():
                _sync_columns(db, digest, names)
                for bucket_size, _ in _BUCKET_RETENTIONS:
                    bucket_key, total = (
                        (digest, bucket_size, now // bucket_size * bucket_size),
                        counts,
                    )
                    previous_counts = db.execute(_COUNTS_QUERY, bucket_key).fetchone()
                    if previous_counts is not None:
                        total = counts + _decode_counts(previous_counts[0], len(counts))
                    data = zlib.compress(total.astype("<i8").tobytes(), 1)
                    db.execute(
                        "INSERT OR REPLACE INTO spans VALUES (?, ?, ?, ?)", (*bucket_key, data)
                    )
            _delete_expired(db, now)

    def seen(self, digest: str, start: int, end: int, now: int) -> InputHistograms | None:
        """Returns a model's histograms for a period, rounded out to time bucket boundaries.

        Returns None if data collection started after the period, or if the retained buckets are too
        coarse.
        """
        bucket_size = next(
            (
                bucket_size
                for bucket_size, retention in _BUCKET_RETENTIONS
                if start >= now - retention
            ),
            DAY,
        )
        if end - start < _MIN_BUCKETS * bucket_size or not self.path.exists():
            return None
        with transaction(self.path, _SCHEMA) as db:
            columns = db.execute(_COLUMNS_QUERY, (digest, DAY)).fetchone()
            if columns is None or end <= columns[1]:
                return None
            buckets = db.execute(
                "SELECT at, counts FROM spans WHERE digest = ? AND length = ? AND at > ? AND at < ?"
                " ORDER BY at",
                (digest, bucket_size, start - bucket_size, end),
            ).fetchall()
        if not buckets:
            return InputHistograms(start, end, {})
        names = orjson.loads(columns[0])
        total = np.sum([_decode_counts(counts, len(names)) for _, counts in buckets], axis=0)
        actual_end = min(buckets[-1][0] + bucket_size, now)
        return InputHistograms(buckets[0][0], actual_end, dict(zip(names, total, strict=True)))

    def course(self, digest: str, start: int) -> list[InputHistograms]:
        """Returns a time series of a model's histograms since ``start``.

        Uses hourly buckets, or 5-minute buckets if fewer than three hourly buckets exist.
        """
        if not self.path.exists():
            return []
        with transaction(self.path, _SCHEMA) as db:
            columns = db.execute("SELECT names FROM columns WHERE digest = ?", (digest,)).fetchone()
            query = "SELECT at, counts FROM spans WHERE digest = ? AND length = ? AND at >= ?"
            for bucket_size in (HOUR, 5 * MINUTE):
                buckets = db.execute(
                    f"{query} ORDER BY at", (digest, bucket_size, start)
                ).fetchall()
                if len(buckets) >= _MIN_BUCKETS:
                    break
        names = orjson.loads(columns[0]) if columns else []
        return [
            InputHistograms(
                bucket_start,
                bucket_start + bucket_size,
                dict(zip(names, _decode_counts(counts, len(names)), strict=True)),
            )
            for bucket_start, counts in buckets
        ]


def _sync_columns(db: sqlite3.Connection, digest: str, names: tuple[str, ...]) -> None:
    """Resets a model's counts if its column list changed, for example after an upgrade."""
    data = orjson.dumps(names)
    row = db.execute("SELECT names FROM columns WHERE digest = ?", (digest,)).fetchone()
    if row is None or row[0] != data:
        db.execute("DELETE FROM spans WHERE digest = ?", (digest,))
        db.execute("INSERT OR REPLACE INTO columns VALUES (?, ?)", (digest, data))


def _delete_expired(db: sqlite3.Connection, now: int) -> None:
    """Deletes expired time buckets, and the column lists of models with no remaining data."""
    clause = "FROM spans WHERE length = ? AND at < ?"
    for bucket_size, retention in _BUCKET_RETENTIONS:
        digests = db.execute(
            f"SELECT DISTINCT digest {clause}", (bucket_size, now - retention)
        ).fetchall()
        db.execute(f"DELETE {clause}", (bucket_size, now - retention))
        db.executemany(_DELETE_UNUSED_COLUMNS, digests)


def _decode_counts(data: bytes, column_count: int) -> Counts:
    return np.frombuffer(zlib.decompress(data), "<i8").reshape(column_count, -1)
