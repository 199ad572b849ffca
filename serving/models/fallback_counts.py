"""Counts how often a model's fallback answered in its place."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable

FallbackUse = dict[str, tuple[int, int, str]]
"""By model: its own answers, those of its fallback, and the latest reason for one of these."""


class FallbackCounts:
    """The answers of each model and of its fallback since they were last taken."""

    def __init__(self) -> None:
        self.by_model = Counter[str]()
        self._by_fallback = Counter[str]()
        self._reasons: dict[str, str] = {}

    def add_fallback(self, model: str, reason: str) -> None:
        """Counts an answer of a model's fallback."""
        self._by_fallback[model] += 1
        self._reasons[model] = reason

    def take(self, has_fallback: Callable[[str], bool]) -> FallbackUse:
        """Returns the counts of the models that have a fallback, and starts again from zero."""
        answers, fallbacks, reasons = self.by_model, self._by_fallback, self._reasons
        self.by_model, self._by_fallback, self._reasons = Counter(), Counter(), {}
        return {
            model: (answers[model], fallbacks[model], reasons.get(model, ""))
            for model in (*answers, *fallbacks)
            if has_fallback(model)
        }
