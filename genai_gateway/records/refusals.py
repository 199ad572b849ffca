"""Merges the records of a flood of refused requests, so that they cannot fill the disk."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from tondo.genai_gateway.clock import SECOND
from tondo.genai_gateway.records.record import REFUSED, Record

MOST_PER_DAY = 500
_MINUTE = 60 * SECOND
_DAY = 24 * 60 * _MINUTE


class RefusalMerger:
    """Keeps the first ``MOST_PER_DAY`` refusals of each key, and then one record a minute.

    That record is the first of its minute, with the number of all of them as ``attempts``.
    """

    def __init__(self) -> None:
        self._day, self._kept = 0, Counter[str]()
        self._merged: dict[str, Record] = {}

    def absorbs(self, record: Record) -> bool:
        """Whether a record was merged, so that ``due`` returns it later."""
        if record.outcome != REFUSED or (record.model and record.error != "Forbidden"):
            return False  # guardrails have findings to report
        if record.at // _DAY > self._day:
            self._day, self._kept = record.at // _DAY, Counter()
        if self._kept[record.key] < MOST_PER_DAY:
            self._kept[record.key] += 1
            return False
        first = self._merged.get(record.key) or replace(record, attempts=0)
        attempts = first.attempts + max(record.attempts, 1)
        self._merged[record.key] = replace(first, attempts=attempts, finished=record.finished)
        return True

    def due(self, now: int | None) -> list[Record]:
        """Takes the merged records whose minute is over; all of them if ``now`` is None."""
        merged = self._merged.items()
        keys = [key for key, record in merged if now is None or now >= record.at + _MINUTE]
        return [self._merged.pop(key) for key in keys]
