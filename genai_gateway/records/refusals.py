"""Merges audit records for rejected requests, so that a request flood cannot fill the disk."""

from __future__ import annotations

from collections import Counter
from dataclasses import replace

from tondo.genai_gateway.clock import SECOND
from tondo.genai_gateway.records.record import REFUSED, ExchangeRecord

MAX_REJECTIONS_PER_DAY = 500
_MINUTE = 60 * SECOND
_DAY = 24 * 60 * _MINUTE


class RejectionMerger:
    """Rate-limits the audit records written for rejected requests.

    After an API key reaches ``MAX_REJECTIONS_PER_DAY`` rejections in a day, only the first record
    of each minute is written, with the number of rejections in ``attempts``.
    """

    def __init__(self) -> None:
        self._day, self._counts = 0, Counter[str]()
        self._merged_records: dict[str, ExchangeRecord] = {}

    def try_merge(self, record: ExchangeRecord) -> bool:
        """Merges a record if its API key is over the daily limit. Returns True if merged."""
        if record.outcome != REFUSED or (record.model and record.error != "Forbidden"):
            return False  # guardrail rejections are never merged, to preserve their findings
        if record.at // _DAY > self._day:
            self._day, self._counts = record.at // _DAY, Counter()
        if self._counts[record.key] < MAX_REJECTIONS_PER_DAY:
            self._counts[record.key] += 1
            return False
        merged_record = self._merged_records.get(record.key) or replace(record, attempts=0)
        attempts = merged_record.attempts + max(record.attempts, 1)
        self._merged_records[record.key] = replace(
            merged_record, attempts=attempts, finished=record.finished
        )
        return True

    def pop_due(self, now: int | None) -> list[ExchangeRecord]:
        """Removes and returns merged records at least a minute old, or all if ``now`` is None."""
        entries = self._merged_records.items()
        keys = [key for key, record in entries if now is None or now >= record.at + _MINUTE]
        return [self._merged_records.pop(key) for key in keys]
