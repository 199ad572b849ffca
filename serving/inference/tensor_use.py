"""Notices which models have clients under /v2, whose tensors depend on a version's columns."""

from __future__ import annotations

from tondo.features.durations import HOUR
from tondo.features.system.clock import Clock


class TensorUse:
    """Remembers the latest requests long enough for the control loop to record them."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._times: dict[tuple[str, bool], int] = {}

    def record(self, model: str, *, is_positional: bool) -> None:
        """``is_positional`` marks a single tensor that does not name its columns and categories."""
        self._times[model, is_positional] = self._clock.now()

    def recent(self, model: str) -> str:
        """Returns ``positional``, ``named``, or "" if the model has no such clients."""
        for use, is_positional in (("positional", True), ("named", False)):
            if (
                time := self._times.get((model, is_positional))
            ) and self._clock.now() < time + HOUR:
                return use
        return ""
