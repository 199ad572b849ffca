"""Statistics that replicas collect about a model's arms."""

from __future__ import annotations

import logging
from collections import defaultdict, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass
from math import isfinite
from time import perf_counter_ns
from typing import Any

from tondo.serving.errors import ModelQueueFull

QUEUED_NS = ContextVar("tondo_queued_ns", default=0)
"""How long a request has waited in batch queues or for a GPU. It does not make an arm late."""
JsonResponse = dict[str, Any]
_MAX_SCORES = 1_000
"""The number of recent scores that a replica retains per arm."""
_COUNTERS = ("requests", "failed", "degraded", "late")
_log = logging.getLogger("tondo.serving")


@dataclass(slots=True)
class Tally:
    """The request counters and scores of one arm.

    ``reason`` describes the first failure. ``scores`` contains the scalar predictions for requests
    that a shadow also scored. Updates are not locked, since an occasional lost increment is
    harmless.
    """

    requests: int = 0
    failed: int = 0
    degraded: int = 0
    late: int = 0
    reason: str = ""
    scores: Sequence[float] = ()

    def fail(self, reason: str) -> None:
        """Counts a failure. Only the first reason is retained, as it is usually the root cause."""
        self.failed += 1
        self.reason = self.reason or reason

    def merge(self, other: Tally) -> Tally:
        """Returns the sum of this tally and ``other``."""
        return Tally(
            self.requests + other.requests,
            self.failed + other.failed,
            self.degraded + other.degraded,
            self.late + other.late,
            self.reason or other.reason,
            (*self.scores, *other.scores),
        )

    def counts(self) -> dict[str, int]:
        """Returns the request counters, without the failure reason and the scores."""
        return {name: getattr(self, name) for name in _COUNTERS}


class Evidence:
    """Collects per-arm statistics for a traffic split. ``late_us`` is the latency SLO."""

    def __init__(self, late_us: int = 0, model: str = "") -> None:
        self._model = model
        self._late_us = late_us
        self._tallies = defaultdict[str, Tally](Tally)
        self._scores = defaultdict[str, deque[float]](lambda: deque(maxlen=_MAX_SCORES))

    def observe(self, arm: str, predict: Callable[[], JsonResponse]) -> JsonResponse:
        """Calls an arm and counts its response. Errors count only if passed to ``fail``."""
        start_ns = unqueued_time_ns()
        response = predict()
        tally = self.count(arm, 1, unqueued_time_ns() - start_ns)
        if response["degradation"]["level"]:
            tally.degraded += 1
        if not has_finite_predictions(response):
            tally.fail("the model predicts NaN or infinity")
        return response

    def count(self, arm: str, requests: int, took_ns: int) -> Tally:
        """Counts answered requests, each with an equal share of the time."""
        tally = self._tallies[arm]
        tally.requests += requests
        if self._late_us and took_ns > requests * self._late_us * 1_000:
            tally.late += requests
        return tally

    def fail(self, arm: str, error: Exception) -> None:
        """Records a failed request for an arm, unless it failed because of overload."""
        if isinstance(error, ModelQueueFull):
            return
        tally = self._tallies[arm]
        tally.requests += 1
        if not tally.reason:
            context = {"model": self._model, "arm": arm}
            _log.error("a version in a rollout or experiment failed", exc_info=error, extra=context)
        tally.fail(getattr(error, "what", f"{type(error).__name__}: {error}"))

    def record_score_pairs(
        self, first: tuple[str, Sequence[Any]], second: tuple[str, Sequence[Any]]
    ) -> None:
        """Records two arms' predictions for the same rows, where both are finite numbers."""
        pairs = [p for p in zip(first[1], second[1], strict=True) if all(map(_is_number, p))]
        for index, (arm, _) in enumerate((first, second)):
            self._scores[arm].extend(pair[index] for pair in pairs)

    def data(self) -> dict[str, Any]:
        """Returns each arm's tally as JSON data."""
        return {
            arm: {**tally.counts(), "reason": tally.reason, "scores": [*self._scores[arm]]}
            for arm, tally in list(self._tallies.items())
        }


def unqueued_time_ns() -> int:
    """Reads a clock that omits the time that the current request has spent in queues."""
    return perf_counter_ns() - QUEUED_NS.get()


def _is_number(score: object) -> bool:
    return isinstance(score, float) and isfinite(score)


def has_finite_predictions(response: JsonResponse) -> bool:
    """Whether all scalar predictions in a response are finite."""
    return all(isfinite(value) for value in response["predictions"] if isinstance(value, float))


def merge_tallies(reports: Iterable[Mapping[str, Any]]) -> dict[str, Tally]:
    """Merges the replicas' reports into one tally per arm."""
    tallies = defaultdict[str, Tally](Tally)
    for report in reports:
        for arm, data in report.items():
            tallies[arm] = tallies[arm].merge(Tally(**data))
    return dict(tallies)
