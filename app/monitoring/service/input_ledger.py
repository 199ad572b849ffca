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

_MIN_SPANS = 3
"""The minimum number of time buckets per query, which limits rounding error at the edges."""
_SPANS = ((5 * MINUTE, _MIN_SPANS * HOUR), (HOUR, _MIN_SPANS * DAY), (DAY, 90 * DAY))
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
        return max((int(each.sum()) for each in self.counts.values()), default=0)


@dataclass(frozen=True, slots=True)
class InputLedger:
    """Aggregates the replicas' input histograms by package digest. Safe for concurrent writers."""

    path: Path

    def add(self, counted: Iterable[Mapping[str, NamedCounts]], now: int) -> None:
        """Adds the counts that replicas collected up to ``now`` (UTC µs)."""
        merged: dict[str, NamedCounts] = {}
        for replica in counted:
            for digest, (names, counts) in replica.items():
                previous = merged[digest][1] if digest in merged else 0
                merged[digest] = names, counts + previous
        if not merged:
            return
        with transaction(self.path, _SCHEMA) as db:
            db.execute("BEGIN IMMEDIATE")  # make the read-modify-write atomic
            for digest, (names, counts) in merged.items():
                _sync_columns(db, digest, names)
                for length, _ in _SPANS:
                    span, total = (digest, length, now // length * length), counts
                    previous = db.execute(_COUNTS_QUERY, span).fetchone()
                    if previous is not None:
                        total = counts + _decode_counts(previous[0], len(counts))
                    data = zlib.compress(total.astype("<i8").tobytes(), 1)
                    db.execute("INSERT OR REPLACE INTO spans VALUES (?, ?, ?, ?)", (*span, data))
            _delete_expired(db, now)

    def seen(self, digest: str, start: int, end: int, now: int) -> InputHistograms | None:
        """Returns a model's histograms for a period, rounded out to time bucket boundaries.

        Returns None if data collection started after the period, or if the retained buckets are too
        coarse.
        """
        length = next((length for length, retention in _SPANS if start >= now - retention), DAY)
        if end - start < _MIN_SPANS * length or not self.path.exists():
            return None
        with transaction(self.path, _SCHEMA) as db:
            columns = db.execute(_COLUMNS_QUERY, (digest, DAY)).fetchone()
            if columns is None or end <= columns[1]:
                return None
            spans = db.execute(
                "SELECT at, counts FROM spans WHERE digest = ? AND length = ? AND at > ? AND at < ?"
                " ORDER BY at",
                (digest, length, start - length, end),
            ).fetchall()
        if not spans:
            return InputHistograms(start, end, {})
        names = orjson.loads(columns[0])
        total = np.sum([_decode_counts(counts, len(names)) for _, counts in spans], axis=0)
        until = min(spans[-1][0] + length, now)
        return InputHistograms(spans[0][0], until, dict(zip(names, total, strict=True)))

    def course(self, digest: str, start: int) -> list[InputHistograms]:
        """Returns a time series of a model's histograms since ``start``.

        Uses hourly buckets, or 5-minute buckets if fewer than three hourly buckets exist.
        """
        if not self.path.exists():
            return []
        with transaction(self.path, _SCHEMA) as db:
            columns = db.execute("SELECT names FROM columns WHERE digest = ?", (digest,)).fetchone()
            query = "SELECT at, counts FROM spans WHERE digest = ? AND length = ? AND at >= ?"
            for length in (HOUR, 5 * MINUTE):
                spans = db.execute(f"{query} ORDER BY at", (digest, length, start)).fetchall()
                if len(spans) >= _MIN_SPANS:
                    break
        names = orjson.loads(columns[0]) if columns else []
        return [
            InputHistograms(
                at, at + length, dict(zip(names, _decode_counts(counts, len(names)), strict=True))
            )
            for at, counts in spans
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
    for length, retention in _SPANS:
        digests = db.execute(
            f"SELECT DISTINCT digest {clause}", (length, now - retention)
        ).fetchall()
        db.execute(f"DELETE {clause}", (length, now - retention))
        db.executemany(_DELETE_UNUSED_COLUMNS, digests)


def _decode_counts(data: bytes, columns: int) -> Counts:
    return np.frombuffer(zlib.decompress(data), "<i8").reshape(columns, -1)
