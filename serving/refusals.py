"""Counts rejected requests in memory and writes them to the audit log in batches."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from threading import Lock, Timer
from typing import NamedTuple

from tondo.features.errors import QuotaExceeded
from tondo.serving.errors import Forbidden, Unauthorized

UNKNOWN = "unknown"
"""The audit log actor for unauthenticated requests."""
OTHERS = "others"
"""The catch-all path for a caller with too many distinct rejected requests."""
_MAX_PER_CALLER = 500
_MAX_LENGTH = 1_000
_RETRY_S = 30.0
_log = logging.getLogger("tondo.audit")


class Refusal(NamedTuple):
    """A rejected request. ``is_denied`` distinguishes a denial from an ordinary failure."""

    actor: str
    interface: str
    path: str
    what: str
    reason: str = ""
    is_denied: bool = True


WriteRefusals = Callable[[Mapping[Refusal, int]], object]
"""A callback that stores rejected requests and their counts."""


def is_denial(error: BaseException) -> bool:
    """Whether an error is an authentication, permission or quota failure."""
    return isinstance(error, Unauthorized | Forbidden | QuotaExceeded)


class RefusalBuffer:
    """Buffers rejected requests and writes them in the background after ``wait_s`` seconds.

    The buffer is limited per caller, so one caller cannot displace another's entries.
    """

    def __init__(self, write: WriteRefusals, wait_s: float = 0.5) -> None:
        self._write, self._wait_s = write, wait_s
        self._lock, self._writing = Lock(), Lock()
        self._counts: dict[tuple[str, str], Counter[Refusal]] = {}
        self._is_scheduled = False

    def add(self, refusal: Refusal) -> None:
        """Records a rejected request."""
        if max(len(refusal.path), len(refusal.reason)) > _MAX_LENGTH:
            path, reason = refusal.path[:_MAX_LENGTH], refusal.reason[:_MAX_LENGTH]
            refusal = refusal._replace(path=path, reason=reason)
        with self._lock:
            self._count(refusal, 1)
            self._schedule(self._wait_s)

    def flush(self) -> bool:
        """Writes the buffered refusals. Returns False on failure, and retries later."""
        with self._writing:
            with self._lock:
                caller_counts, self._counts = self._counts.values(), {}
            batch = {
                refusal: count for counts in caller_counts for refusal, count in counts.items()
            }
            try:
                if batch:
                    self._write(batch)
            except Exception as error:
                _log.error(
                    "could not write rejected requests to the audit log, will retry: %s", error
                )
                with self._lock:
                    for refusal, count in batch.items():
                        self._count(refusal, count)
                return False
            return True

    def _count(self, refusal: Refusal, count: int) -> None:
        counts = self._counts.setdefault((refusal.actor, refusal.interface), Counter())
        if refusal not in counts and len(counts) >= _MAX_PER_CALLER:
            refusal = refusal._replace(path=OTHERS, what=refusal.interface, reason="")
        counts[refusal] += count

    def _schedule(self, wait_s: float) -> None:
        if not self._is_scheduled:
            self._is_scheduled = True
            timer = Timer(wait_s, self._flush_when_due)
            timer.daemon = True
            timer.start()

    def _flush_when_due(self) -> None:
        is_written = self.flush()
        with self._lock:
            self._is_scheduled = False
            if self._counts:
                self._schedule(self._wait_s if is_written else _RETRY_S)
