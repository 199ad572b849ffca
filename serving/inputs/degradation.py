"""Describes how degraded a prediction is, and which features are affected.

Level 0: no degradation. Level 1: some values are stale or skewed, or may count the request twice.
Level 2: some are defaults or could not be computed. Level 3: some come from a precomputed snapshot.
Level 4: the model failed and its fallback was used.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.serving.inputs.fields import format_rfc3339
from tondo.serving.results import PredictionDegradation

_LEVEL_BY_PROBLEM = {
    "stale": 1,
    "ambiguous": 1,
    "skewed": 1,
    "default": 2,
    "missing": 2,
    "snapshot": 3,
}
LEVEL_COLUMN, REASON_COLUMN = "degradation_level", "degradation_reason"
"""The columns that a batch or a frame gets if the data of any row is behind."""


@dataclass(frozen=True, slots=True)
class Degradation:
    """A prediction's degradation level, and the problem with each affected feature.

    At level 4, ``fallback`` identifies the fallback that served the request, and ``reason`` is why
    the model failed. Below that, it is why values are stale or skewed.
    ``snapshot`` is the timestamp (UTC µs) of the oldest snapshot used.
    """

    level: int = 0
    features: dict[str, str] = field(default_factory=dict)
    fallback: str = ""
    reason: str = ""
    snapshot: int = 0

    def merge(self, other: Degradation) -> Degradation:
        """Combines the degradation of two reads, keeping each feature's worse problem."""
        if not other.level:
            return self
        problems = [*self.features.items(), *other.features.items()]
        features = dict(sorted(problems, key=lambda pair: _LEVEL_BY_PROBLEM[pair[1]]))
        snapshot = min(filter(None, (self.snapshot, other.snapshot)), default=0)
        level, reason = max(self.level, other.level), self.reason or other.reason
        return Degradation(level, features, reason=reason, snapshot=snapshot)

    def data(self) -> PredictionDegradation:
        """Returns the ``degradation`` object of a response."""
        data: PredictionDegradation = {"level": self.level, "features": self.features}
        if self.snapshot:
            data["snapshot"] = format_rfc3339(self.snapshot)
        if self.fallback:
            data["fallback"] = self.fallback
        if self.reason:
            data["reason"] = self.reason
        return data


NO_DEGRADATION = Degradation()


def compute_degradation(outputs: Sequence[str], block: ServedBlock) -> Degradation:
    """Returns a response's degradation, using the worst row for each feature."""
    if not block.patches:
        return NO_DEGRADATION
    degraded_rows = [row for _, row in sorted(block.patches.items()) if row.is_degraded]
    if not degraded_rows:
        return NO_DEGRADATION
    features: dict[str, str] = {}
    for row in degraded_rows:
        _collect_problems(outputs, row, features)
    level = max(_LEVEL_BY_PROBLEM[problem] for problem in features.values())
    reason = next((row.reason for row in degraded_rows if row.reason), "")
    snapshot = _oldest_snapshot_time(degraded_rows) if level == 3 else 0
    return Degradation(level, features, reason=reason, snapshot=snapshot)


def _oldest_snapshot_time(rows: Sequence[Served]) -> int:
    timestamps = [
        row.at - age for row in rows for tier, age in row.tiers.values() if tier == "snapshot"
    ]
    return min(timestamps, default=0)


def has_no_features(rows: ServedBlock) -> bool:
    """Whether every row's store reads failed, leaving features that have no default."""
    return bool(rows) and all(not row.positions and _has_unfilled_error(row) for row in rows)


def _has_unfilled_error(row: Served) -> bool:
    return ("error", "none") in zip(row.states, row.substitutes, strict=True)


def _collect_problems(outputs: Sequence[str], row: Served, features: dict[str, str]) -> None:
    for name, state, substitute in zip(outputs, row.states, row.substitutes, strict=True):
        problem = substitute if substitute != "none" else "missing" if state == "error" else ""
        if problem and _LEVEL_BY_PROBLEM[problem] >= _LEVEL_BY_PROBLEM.get(
            features.get(name, ""), 0
        ):
            features[name] = problem
