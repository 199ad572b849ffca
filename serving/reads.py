"""Counts reads of data in memory, and writes the counts to the audit log in the background."""

from __future__ import annotations

import logging
from collections.abc import Callable, Mapping
from threading import Lock, Thread, Timer
from typing import NamedTuple

from tondo.features.durations import HOUR

_CLOSE_TIMEOUT_S = 10.0
_log = logging.getLogger("tondo.audit")


class DataRead(NamedTuple):
    """Who read which data. It never has entity keys or values, since the log cannot be erased.

    ``views`` are the feature views that were read through the ``subject``.
    """

    actor: str
    action: str
    subject: str
    what: str = ""
    views: tuple[str, ...] = ()


ReadCounts = Mapping[tuple[DataRead, int], int]
"""The number of identical reads in each hour since the epoch."""
ReadWriter = Callable[[ReadCounts], object]


def log_reads(counts: ReadCounts) -> None:
    """Writes reads to the process's own log, for lack of an audit log."""
    for (read, _), count in counts.items():
        details = {"actor": read.actor, "action": read.action, "requests": count}
        _log.warning("read: %s", read.subject, extra=details)


class ReadCounter:
    """Writes an hour's first read of a kind after ``first_s``, and repeats after ``repeat_s``.

    Counting never waits for a write. What cannot be written is kept, and retried with the repeats.
    """

    def __init__(self, write: ReadWriter, repeat_s: float = 10.0, first_s: float = 1.0) -> None:
        self._write, self._repeat_s, self._first_s = write, repeat_s, first_s
        self._lock, self._write_lock = Lock(), Lock()
        self._counts: dict[tuple[DataRead, int], int] = {}
        self._in_flight: ReadCounts = {}
        self._last_hours: dict[DataRead, int] = {}
        self._scheduled_delays = set[float]()
        self._is_failing = self._has_first = False

    def add(self, read: DataRead, now: int) -> bool:
        """Counts a read at ``now`` (UTC µs). Returns whether it is the first such in this hour."""
        key = read, (hour := now // HOUR)
        with self._lock:
            count = self._counts[key] = self._counts.get(key, 0) + 1
            if count > 1:
                return False
            is_first, self._last_hours[read] = self._last_hours.get(read) != hour, hour
            self._has_first |= is_first
            self._schedule(self._first_s if is_first else self._repeat_s)
        return is_first

    def flush(self) -> bool:
        """Writes the counts. Returns False on failure, and retries later."""
        with self._write_lock:
            with self._lock:
                self._in_flight, self._counts, self._has_first = self._counts, {}, False
            try:
                if self._in_flight:
                    self._write(self._in_flight)
                self._is_failing = False
            except Exception as error:
                if not self._is_failing:
                    _log.warning("cannot write reads to the audit log, will retry: %s", error)
                self._is_failing = True
                with self._lock:
                    for key, count in self._in_flight.items():
                        self._counts[key] = self._counts.get(key, 0) + count
                    self._schedule(self._repeat_s)
            self._in_flight = {}
            return not self._is_failing

    def close(self, timeout_s: float = _CLOSE_TIMEOUT_S) -> None:
        """Writes the counts, to the process's own log if the audit log is out of reach."""
        thread = Thread(target=self.flush, daemon=True)
        thread.start()
        thread.join(timeout_s)
        with self._lock:
            log_reads(self._in_flight)
            log_reads(self._counts)
            self._counts = {}

    def _schedule(self, delay_s: float) -> None:
        if delay_s not in self._scheduled_delays:
            self._scheduled_delays.add(delay_s)
            timer = Timer(delay_s, self._flush_when_due, (delay_s,))
            timer.daemon = True
            try:
                timer.start()
            except RuntimeError:  # Python is exiting
                self._scheduled_delays.remove(delay_s)

    def _flush_when_due(self, delay_s: float) -> None:
        # It stays scheduled meanwhile, so that threads do not pile up behind a write that hangs.
        is_written = self.flush()
        with self._lock:
            self._scheduled_delays.remove(delay_s)
            if self._counts:
                self._schedule(self._first_s if is_written and self._has_first else self._repeat_s)
