"""Counts reads of data in memory, and writes the counts to the audit log in the background."""

from __future__ import annotations

import itertools
import logging
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import lru_cache
from threading import Event, Lock, Thread
from typing import NamedTuple

from tondo.features.durations import HOUR

_CLOSE_TIMEOUT_S = 10.0
_log = logging.getLogger("tondo.audit")


class DataRead(NamedTuple):
    """An audited read. It never has entity keys or values, since the log cannot be erased.

    ``views`` are the feature views that were read through the ``subject``.
    """

    actor: str
    action: str
    subject: str
    what: str = ""
    views: tuple[str, ...] = ()


_Key = tuple[DataRead, int]
ReadCounts = Mapping[_Key, int]
"""The number of identical reads in each hour since the epoch."""
ReadWriter = Callable[[ReadCounts], object]


def log_reads(counts: ReadCounts) -> None:
    """Writes reads to the process's own log, for lack of an audit log."""
    for (read, _), count in counts.items():
        details = {"actor": read.actor, "action": read.action, "requests": count}
        _log.warning("read: %s", read.subject, extra=details)


class ReadCounter:
    """Writes an hour's first read of a kind after ``first_s``, and repeats every ``repeat_s``.

    Counting never waits for a write. What cannot be written is kept, and retried with the repeats.
    A replica counts with ``next(counter.lookups(...))``, which is atomic and runs no Python code.
    """

    def __init__(self, write: ReadWriter, repeat_s: float = 10.0, first_s: float = 1.0) -> None:
        self._write, self._repeat_s, self._first_s = write, repeat_s, first_s
        self._lock, self._write_lock, self._has_first = Lock(), Lock(), Event()
        self._tallies: dict[_Key, Iterator[int]] = {}
        self._collected: dict[_Key, int] = {}
        self._unwritten = Counter[_Key]()
        self._is_failing = self._has_thread = False
        self.lookups = lru_cache(8_192)(self._lookup_tally)

    def add(self, read: DataRead, now: int) -> bool:
        """Counts a read at ``now`` (UTC µs). Returns whether it is the first such in this hour."""
        with self._lock:
            return next(self._tally((read, now // HOUR))) == 0

    def flush(self) -> bool:
        """Writes the counts, or keeps them if that fails. Returns whether there were any."""
        with self._write_lock:
            with self._lock:
                counts = self._collect()
            if not counts:
                return False
            try:
                self._write(counts)
            except Exception as error:
                if not self._is_failing:
                    _log.warning("cannot write reads to the audit log, will retry: %s", error)
                self._is_failing = True
            else:
                with self._lock:
                    self._unwritten, self._is_failing = self._unwritten - counts, False
            return True

    def close(self, timeout_s: float = _CLOSE_TIMEOUT_S) -> None:
        """Writes the counts, to the process's own log if the audit log is out of reach."""
        thread = Thread(target=self.flush, daemon=True)
        thread.start()
        thread.join(timeout_s)
        with self._lock:
            log_reads(self._collect())
            self._unwritten.clear()

    def _lookup_tally(
        self, actor: str, service: str, views: tuple[str, ...], hour: int
    ) -> Iterator[int]:
        read = DataRead(actor, "look up", f"FeatureService/{service}", "via a replica", views)
        with self._lock:
            return self._tally((read, hour))

    def _tally(self, key: _Key) -> Iterator[int]:
        if key not in self._tallies:
            self._tallies[key], self._collected[key] = itertools.count(), 0
            self._has_first.set()
        if not self._has_thread:
            with suppress(RuntimeError):  # Python is exiting
                Thread(target=self._write_until_idle, name="tondo:reads", daemon=True).start()
                self._has_thread = True
        return self._tallies[key]

    def _collect(self) -> Counter[_Key]:
        """Returns all unwritten counts, and forgets the tallies of past hours."""
        self.lookups.cache_clear()  # so that the next lookup starts the thread if it has ended
        latest_hour = next(reversed(self._tallies))[1] if self._tallies else 0
        for key, tally in [*self._tallies.items()]:
            total = next(tally)  # which itself adds one
            if count := total - self._collected[key]:
                self._unwritten[key] += count
            self._collected[key] = total + 1
            if key[1] < latest_hour - 1:
                del self._tallies[key], self._collected[key]
        return self._unwritten.copy()

    def _write_until_idle(self) -> None:
        while True:
            if self._has_first.wait(self._repeat_s):
                time.sleep(self._first_s)  # more will follow at the start of an hour
                self._has_first.clear()
            if not self.flush():
                with self._lock:
                    if not self._collect():
                        self._has_thread = False
                        return
