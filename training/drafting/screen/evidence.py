"""Measures how much a column reveals about the label, on a sample of the rows."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.training.checks.leaks import LEAK_THRESHOLD, quantile_bins
from tondo.training.drafting.profile.measures import is_numeric, take_rows
from tondo.training.drafting.screen.giveaway import gain, prediction_errors
from tondo.training.drafting.tables import DraftColumn, Floats, Ints, Mask
from tondo.training.drafting.target.outcomes import Outcome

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

    def score(self, values: Floats, *, is_text: bool = False) -> float:
        """Returns the gain of predicting the outcome from ``values`` rather than by its mean.

        Bins get no slope: with one, a few large rows would make an honest size look perfect.
        """
        bins = np.nan_to_num(values + 1).astype(np.int64) if is_text else quantile_bins(values)
        if is_text and 3 * len(sorted_distinct(bins)) > len(bins):
            bins = np.sign(bins)
        elif self.outcome.answer == "probability":  # a threshold rarely falls between two bins
            bins = 2 * bins + (values > _best_threshold(values, self.outcomes[:, 0]))
        flat = np.zeros(len(bins))
        return max(
            gain(prediction_errors(flat, target, bins), reference) - discount
            for target, reference, discount in self._targets
        )

    @cached_property
    def _targets(self) -> list[tuple[Floats, Floats, float]]:
        """The outcomes, the errors of their mean, and what to subtract from a gain."""
        targets = [(self.outcomes, 0.0)]
        if self.outcome.answer == "value":  # bins cannot follow a long tail
            ranks = np.searchsorted(np.sort(self.outcomes[:, 0]), self.outcomes).astype(np.float64)
            targets.append((ranks, _RANK_DISCOUNT))
        return [(each, np.full(len(each), each.var(axis=0).sum()), less) for each, less in targets]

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


def _best_threshold(values: Floats, labels: Floats) -> float:
    """Returns the value above which the labels differ most from the others."""
    order = np.argsort(values)
    cuts = np.flatnonzero(np.diff(values[order]) > 0) + 1
    sums = np.cumsum(labels[order] - labels.mean())[cuts - 1]
    scores = sums**2 / (cuts * (len(labels) - cuts))
    return float(values[order[cuts[scores.argmax()] - 1]]) if len(cuts) else np.inf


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
