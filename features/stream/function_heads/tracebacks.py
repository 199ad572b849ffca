"""Logs why a Python function failed for an event, under the id STREAM/PARTITION/OFFSET."""

from __future__ import annotations

import logging
import time
from collections.abc import Iterator

import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.stream.function_heads.calls import HeadCalls
from tondo.features.user_code.failures import RowFailure

_MAX_PER_MINUTE = 20
_log = logging.getLogger("tondo.stream")


class TracebackLog:
    """Logs a limited number of one view's failed events. Its heads share an instance."""

    def __init__(self, view: str, partition_name: str) -> None:
        self._view, self._partition_name = view, partition_name
        self._minute_start, self._count, self._last_offset = time.monotonic(), 0, -1

    def report(self, algebra: ViewAlgebra, events: pa.Table, calls: HeadCalls) -> None:
        """Logs and clears the failures that ``calls`` has recorded while computing ``events``."""
        if not calls.failures:
            return
        if time.monotonic() - self._minute_start >= 60:
            self._minute_start, self._count = time.monotonic(), 0
        block_failures, offsets = [*calls.failures.values()], events[OFFSET_COLUMN].to_pylist()
        if self._count < _MAX_PER_MINUTE and offsets and offsets[-1] > self._last_offset:
            for offset, failures in _failed_events(algebra, events, calls):
                self._write(offset, failures, "event")
                block_failures = []
                if self._count >= _MAX_PER_MINUTE:
                    break
            if block_failures:
                self._write(offsets[-1], block_failures, "a view joined to the events up to")
        calls.failures.clear()

    def _write(self, offset: int, failures: list[RowFailure], subject: str) -> None:
        if offset <= self._last_offset:
            return
        self._last_offset, self._count = offset, self._count + 1
        event = f"{self._partition_name}/{offset}"
        for failure in failures:
            _log.warning(
                "view %s: a function failed for %s %s (tondo logs --request %s)",
                *(self._view, subject, event, event),
                extra={"request_id": event, "view": self._view, "error": str(failure)},
            )
        if self._count == _MAX_PER_MINUTE:
            _log.warning(
                "view %s: further failures in this minute are not logged",
                self._view,
                extra={"view": self._view},
            )


def _failed_events(
    algebra: ViewAlgebra, events: pa.Table, calls: HeadCalls
) -> Iterator[tuple[int, list[RowFailure]]]:
    """Finds the offsets of the failed events by bisection. Their results are still cached."""
    calls.failures.clear()
    algebra.take(events)
    event_keys(algebra.view, events)
    if calls.failures and events.num_rows == 1:
        yield events[OFFSET_COLUMN][0].as_py(), [*calls.failures.values()]
    elif calls.failures:
        yield from _failed_events(algebra, events[: events.num_rows // 2], calls)
        yield from _failed_events(algebra, events[events.num_rows // 2 :], calls)
