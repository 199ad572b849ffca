"""Counts how often each model's fallback is used."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

FallbackUsage = dict[str, tuple[int, int, str]]
"""Per model: its response count, its fallback's count and the latest fallback reason."""


class FallbackCounts:
    """Counts responses from each model and its fallback since the last ``take``."""

    def __init__(self) -> None:
        self.by_model = Counter[str]()
        self._fallback_counts = Counter[str]()
        self._reasons: dict[str, str] = {}

    def add_fallback(self, model: str, reason: str) -> None:
        """Counts one response served by a model's fallback."""
        self._fallback_counts[model] += 1
        self._reasons[model] = reason

    def take(self, has_fallback: Callable[[str], bool]) -> FallbackUsage:
        """Returns and resets the counts for models that have a fallback."""
        responses, fallbacks, reasons = self.by_model, self._fallback_counts, self._reasons
        self.by_model, self._fallback_counts, self._reasons = Counter(), Counter(), {}
        return {
            model: (responses[model], fallbacks[model], reasons.get(model, ""))
            for model in (*responses, *fallbacks)
            if has_fallback(model)
        }
