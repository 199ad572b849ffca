"""Measures how much a column reveals about the label, on a sample of the rows."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from tondo.app.starter.service.draft.profile.measures import group_agreement, is_numeric, take_rows
from tondo.app.starter.service.draft.tables import DraftColumn, Floats, Ints, Mask
from tondo.app.starter.service.draft.target.outcomes import Outcome
from tondo.training.checks.leaks import LEAK_THRESHOLD, explained_variance

_SAMPLE_SIZE = 20_000
_RANK_DISCOUNT = 0.03
"""Honest columns explain more of a label's ranks than of its values."""
_MIN_ROWS, _MIN_AGREEMENT = 10, 0.9
"""The minimum number of unlabeled rows, and the fraction of them that must agree."""


@dataclass(frozen=True)
class LeakageSample:
    """A sample of labeled rows, used to test columns for target leakage.

    Columns passed to the methods must be aligned with ``rows``.
    """

    outcome: Outcome

    @cached_property
    def rows(self) -> Ints:
        """The sorted indices of the sampled rows."""
        labeled_rows = np.flatnonzero(~np.isnan(self.outcome.column.floats))
        if len(labeled_rows) <= _SAMPLE_SIZE:
            return labeled_rows
        return np.sort(np.random.default_rng(0).choice(labeled_rows, _SAMPLE_SIZE, replace=False))

    @cached_property
    def outcomes(self) -> Floats:
        """The outcomes of the sampled rows, with a column for each class."""
        return replace(self.outcome, column=take_rows(self.outcome.column, self.rows)).numbers()

    def variance_explained_by(self, values: Floats) -> float:
        """Returns the fraction of the outcome's variance that ``values`` explain."""
        return explained_variance(values, self.outcomes)

    @cached_property
    def _ranks(self) -> Floats:
        return np.searchsorted(np.sort(self.outcomes[:, 0]), self.outcomes).astype(np.float64)

    def score(self, column: DraftColumn) -> float:
        """Returns the fraction of the outcome's variance that a column of any type explains."""
        if column.dtype == "str":
            is_repeated = 3 * column.distinct_count <= len(self.rows)
            codes = column.codes + 1 if is_repeated else np.sign(column.codes + 1)
            return group_agreement(codes, self.outcomes)
        score = self.variance_explained_by(column.floats)
        if self.outcome.answer == "probability":  # a threshold rarely falls between two bins
            return max(score, _best_threshold_score(column.floats, self.outcomes[:, 0]))
        if self.outcome.answer == "value":  # bins cannot follow a long tail
            return max(score, explained_variance(column.floats, self._ranks) - _RANK_DISCOUNT)
        return score

    def leak_reason(self, column: DraftColumn, score: float, limit: float = LEAK_THRESHOLD) -> str:
        """Returns the reason why a column with this ``score`` may leak the outcome, or ""."""
        values = column.floats
        if score > limit:
            return f"it alone explains {score:.0%} of {self.outcome.column.name}"

        has_value = ~np.isnan(values)
        if self.implies_outcome(has_value):
            return f"it is nearly always empty except for one value of {self.outcome.column.name}"
        is_amount = is_numeric(column) and column.distinct_count > 2 and (values == 0).any()
        if is_amount and self.implies_outcome(has_value & (values != 0)):
            label = self.outcome.column.name
            return f"it is nearly always zero or empty except for one value of {label}"
        return ""

    def implies_outcome(self, mask: Mask) -> bool:
        """Checks whether nearly all rows selected by a mask belong to the same class."""
        if self.outcome.answer != "probability" or mask.sum() < 2 * _MIN_ROWS:
            return False
        for is_member in (self.outcomes[:, 0] > 0, self.outcomes[:, 0] == 0):
            is_pure = is_member[mask].mean() > 0.995
            if is_pure and is_member.mean() < 0.6 and mask[is_member].mean() > 0.2:
                return True
        return False


def _best_threshold_score(values: Floats, labels: Floats) -> float:
    """Returns the variance of ``labels`` that the best single threshold on ``values`` explains."""
    order = np.argsort(values)
    cuts = np.flatnonzero(np.diff(values[order]) > 0) + 1
    sums = np.cumsum(labels[order] - labels.mean())[cuts - 1]
    return float((sums**2 / (cuts * (len(labels) - cuts))).max(initial=0) / (labels.var() or 1))


def has_same_nulls(column: DraftColumn, outcome: DraftColumn) -> bool:
    """Checks whether a column and the outcome are null in nearly the same rows."""
    if not _MIN_ROWS <= outcome.values.null_count < len(outcome.values):
        return False
    outcome_nulls = np.asarray(outcome.values.is_null())
    column_nulls = np.asarray(column.values.is_null())
    return bool(
        column_nulls[outcome_nulls].mean() > _MIN_AGREEMENT
        and column_nulls[~outcome_nulls].mean() < 1 - _MIN_AGREEMENT
    )
