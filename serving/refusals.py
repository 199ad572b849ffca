"""Counts rejected requests in memory and writes them to the audit log in batches."""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Mapping
from threading import Lock, Timer
from typing import NamedTuple

from tondo.features.errors import QuotaExceeded
from tondo.serving.errors import Forbidden, Unauthorized

UNKNOWN_ACTOR = "unknown"
"""The audit log actor for unauthenticated requests."""
OVERFLOW_PATH = "others"
"""The catch-all path for a caller with too many distinct rejected requests."""
_MAX_REFUSALS_PER_CALLER = 500
_MAX_FIELD_LENGTH = 1_000
_RETRY_DELAY_S = 30.0
_log = logging.getLogger("tondo.audit")


class RejectedRequest(NamedTuple):
    """A rejected request. ``is_denied`` distinguishes a denial from an ordinary failure."""

    actor: str
    interface: str
    path: str
    what: str
    reason: str = ""
    is_denied: bool = True


RefusalWriter = Callable[[Mapping[RejectedRequest, int]], object]
"""A callback that stores rejected requests and their counts."""


def is_denial(error: BaseException) -> bool:
    """Whether an error is an authentication, permission or quota failure."""
    return isinstance(error, Unauthorized | Forbidden | QuotaExceeded)


class RefusalBuffer:
    """Buffers rejected requests and writes them in the background after ``wait_s`` seconds.

    The buffer is limited per caller, so one caller cannot displace another's entries.
    """

    def __init__(self, write: RefusalWriter, wait_s: float = 0.5) -> None:
        self._write, self._wait_s = write, wait_s
        self._lock, self._write_lock = Lock(), Lock()
        self._counts: dict[tuple[str, str], Counter[RejectedRequest]] = {}
        self._is_scheduled = False

    def add(self, refusal: RejectedRequest) -> None:
        """Records a rejected request."""
        if max(len(refusal.path), len(refusal.reason)) > _MAX_FIELD_LENGTH:
            path, reason = refusal.path[:_MAX_FIELD_LENGTH], refusal.reason[:_MAX_FIELD_LENGTH]
            refusal = refusal._replace(path=path, reason=reason)
        with self._lock:
            self._add_count(refusal, 1)
            self._schedule_flush(self._wait_s)

    def flush(self) -> bool:
        """Writes the buffered refusals. Returns False on failure, and retries later."""
        with self._write_lock:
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
                        self._add_count(refusal, count)
                return False
            return True

    def _add_count(self, refusal: RejectedRequest, count: int) -> None:
        counts = self._counts.setdefault((refusal.actor, refusal.interface), Counter())
        if refusal not in counts and len(counts) >= _MAX_REFUSALS_PER_CALLER:
            refusal = refusal._replace(path=OVERFLOW_PATH, what=refusal.interface, reason="")
        counts[refusal] += count

    def _schedule_flush(self, wait_s: float) -> None:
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
                self._schedule_flush(self._wait_s if is_written else _RETRY_DELAY_S)
