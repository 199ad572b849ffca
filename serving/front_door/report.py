"""Cumulative statistics about the prediction requests that one process has seen."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import orjson


@dataclass(frozen=True, slots=True)
class Report:
    """The observations of a front door, or of a replica, up to the time ``at`` (UTC µs).

    ``up`` has the periods in which it accepted requests, in order. ``counts`` has the answered,
    failed and late requests by model. They only grow, so reading a report twice does no harm.
    """

    id: str
    at: int
    up: Sequence[Sequence[int]]
    counts: Mapping[str, Sequence[int]]

    def encoded(self) -> bytes:
        """The report as JSON."""
        return orjson.dumps(self)

    @classmethod
    def decoded(cls, content: bytes) -> Report:
        """Parses a report from JSON."""
        return cls(**orjson.loads(content))
