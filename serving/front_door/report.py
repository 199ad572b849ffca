"""Cumulative statistics about the prediction requests that one process has seen."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import orjson


@dataclass(frozen=True, slots=True)
class Report:
    """The uptime and request counts of a proxy or replica as of ``at`` (UTC µs).

    ``up`` lists the uptime intervals in order. ``counts`` maps each model to its successful, failed
    and late requests. Counts are cumulative, so processing a report is idempotent.
    """

    id: str
    at: int
    up: Sequence[Sequence[int]]
    counts: Mapping[str, Sequence[int]]

    def to_json_bytes(self) -> bytes:
        """Serializes the report to JSON."""
        return orjson.dumps(self)

    @classmethod
    def from_json_bytes(cls, content: bytes) -> Report:
        """Parses a report from JSON."""
        return cls(**orjson.loads(content))
