"""Finds columns that leak the outcome, in the main table or through a link."""

from __future__ import annotations

import itertools
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np
import pyarrow.compute as pc

from tondo.app.starter.service.draft.formulas import (
    find_curve_columns,
    find_formula_columns,
    find_lookup_columns,
    find_rule_columns,
)
from tondo.app.starter.service.draft.measures import (
    Ints,
    Mask,
    correlation,
    count_groups,
    group_agreement,
    group_codes,
    group_means,
    is_numeric,
    take_rows,
    to_floats,
)
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.tables import DraftColumn
from tondo.app.starter.service.draft.trial_model import TrialModel
from tondo.training.checks.leaks import LEAK_THRESHOLD, describe_leak, explained_variance
from tondo.training.package.arrays import Floats

_SAMPLE_SIZE, _FORMULA_SAMPLE_SIZE = 20_000, 3_000
_WARNING_THRESHOLD = 0.7
"""A column that explains more than this fraction of a binary outcome gets a warning."""
_MIN_EXPLAINED_VARIANCE = 0.02
_MIN_ROWS, _MIN_AGREEMENT = 10, 0.9
"""The minimum number of unlabeled rows, and the fraction of them that must agree."""
_MIN_GROUPS, _MAX_CATEGORIES, _MAX_COMPARED_COLUMNS = 20, 30, 60


@dataclass(frozen=True)
class LeakageSample:
    """A sample of labeled rows, used to test columns for target leakage.

    Columns passed to the methods must be aligned with ``rows``.
    """

    outcome: Outcome

    @cached_property
    def rows(self) -> Ints:
        """The sorted indices of the sampled rows."""
        labeled_rows = np.flatnonzero(~np.isnan(to_floats(self.outcome.column)))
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

    def leak_reason(
        self, column: DraftColumn, *, is_id: bool = False, limit: float = LEAK_THRESHOLD
    ) -> str:
        """Returns the reason why a column may leak the outcome, or ""."""
        name, values = column.name, to_floats(column)
        if reason := describe_leak(name, values, self.outcomes, is_id=is_id, limit=limit):
            return reason
        has_value = ~np.isnan(values)
        if self.implies_outcome(has_value):
            return (
                f"{name} is nearly always empty except for one value of {self.outcome.column.name}"
            )
        is_amount = is_numeric(column) and column.distinct_count > 2 and (values == 0).any()
        if is_amount and self.implies_outcome(has_value & (values != 0)):
            label = self.outcome.column.name
            return f"{name} is nearly always zero or empty except for one value of {label}"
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

    def warning(self, column: DraftColumn) -> str:
        """Returns a warning if a retained column explains most of a binary outcome."""
        if self.outcome.answer != "probability":
            return ""
        score = self.variance_explained_by(to_floats(column))
        if score <= _WARNING_THRESHOLD:
            return ""
        return (
            f"Check: {column.name} alone explains {score:.0%} of the outcome. If it is not known "
            "in advance, remove it from definitions.py."
        )

    def find_determining_columns(self, columns: Mapping[str, DraftColumn]) -> list[str]:
        """Returns the columns, if any, from which the outcome can be computed."""
        sample = slice(None, None, -(-len(self.rows) // _FORMULA_SAMPLE_SIZE))
        values = {name: to_floats(column)[sample] for name, column in columns.items()}
        quantities = {
            n: values[n] for n, c in columns.items() if is_numeric(c) or c.dtype == "bool"
        }
        categories = {
            name: values[name]
            for name, column in columns.items()
            if (column.has_key_type or column.dtype == "bool")
            and column.distinct_count <= _MAX_CATEGORIES
        }
        outcomes, label = self.outcomes[sample], self.outcome.column
        names: list[str] = []
        if is_numeric(label) and self.outcome.answer != "probability":
            names = find_formula_columns(quantities, to_floats(take_rows(label, self.rows))[sample])
        if not names and self.outcome.answer != "value":
            names = find_rule_columns(quantities, categories, outcomes)
        return names or find_lookup_columns(categories, outcomes) or self._equality_columns(columns)

    def _equality_columns(self, columns: Mapping[str, DraftColumn]) -> list[str]:
        """Finds two columns whose equality determines the label, if any."""
        if self.outcome.answer != "probability":
            return []
        keys = {n: c.values[:_FORMULA_SAMPLE_SIZE] for n, c in columns.items() if c.has_key_type}
        for a, b in itertools.combinations([*keys][:_MAX_COMPARED_COLUMNS], 2):
            if keys[a].type == keys[b].type:
                is_equal = np.asarray(pc.equal(keys[a], keys[b]).fill_null(False), np.float64)
                if abs(correlation(is_equal, self.outcomes[:_FORMULA_SAMPLE_SIZE, 0])) > 0.99:
                    return [a, b]
        return []

    def find_near_perfect_predictors(self, columns: Mapping[str, DraftColumn]) -> list[str]:
        """Returns a small set of columns, if any, that predicts the label almost perfectly."""
        values = {name: to_floats(column) for name, column in columns.items()}
        if self.outcome.answer == "value":
            sample = slice(None, None, -(-len(self.rows) // _FORMULA_SAMPLE_SIZE))
            quantities = {n: values[n][sample] for n, c in columns.items() if is_numeric(c)}
            if names := find_curve_columns(quantities, self.outcomes[sample, 0]):
                return names
        return TrialModel(values, self.outcomes).near_perfect_predictors()

    def presence_warning(self, table: str, has_row: Mask) -> str:
        """Warns if a row's mere presence in a table without timestamps predicts the label."""
        explained_variance = self.variance_explained_by(has_row.astype(np.float64))
        if explained_variance < _MIN_EXPLAINED_VARIANCE + 15 / len(has_row):
            return ""
        name = self.outcome.column.name
        effect = f"having a row in {table} explains {explained_variance:.0%} of {name}"
        if self.outcome.answer == "probability":
            rate_with_row, rate_without_row = (
                self.outcomes[rows].mean() for rows in (has_row, ~has_row)
            )
            effect += (
                f" (the positive rate is {rate_with_row:.0%} with a row and "
                f"{rate_without_row:.0%} without)"
            )
        return (
            f"Check: {effect}. If such rows are added after the outcome, the score is too high: "
            f"remove {table} from --data, or add a timestamp to each row."
        )

    def choose_suspects(
        self, columns: Mapping[str, DraftColumn], trusted_columns: Collection[str]
    ) -> list[str]:
        """Chooses which columns to drop from a set that jointly determines the outcome.

        The data cannot show which are written after the outcome. A column is retained only if it is
        not predictive on its own, or is ``trusted_columns`` while others are not.
        """
        scores = {
            name: self.variance_explained_by(to_floats(column)) for name, column in columns.items()
        }
        suspects = [name for name in columns if name not in trusted_columns] or list(columns)
        chance_level = 2 * min(32, len(self.rows) / 20) / len(self.rows)
        top_suspect = max(suspects, key=lambda name: scores[name])
        return [
            name for name in suspects if name == top_suspect or scores[name] > chance_level + 0.01
        ]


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


class GroupLeakDetector:
    """Detects columns that were computed from their group's labels.

    An example is a customer's ``return_rate`` that includes the orders being predicted. Such a
    column matches the group's mean label more closely than sampling noise allows.
    """

    def __init__(self, outcome: Outcome, key: Collection[DraftColumn]) -> None:
        is_usable = outcome.answer != "classes" or is_numeric(outcome.column)
        labels = (
            outcome.numbers()[:, 0]
            if outcome.answer == "probability"
            else to_floats(outcome.column)
        )
        self._codes = group_codes([column.values for column in key])
        is_valid = (self._codes >= 0) & ~np.isnan(labels)
        self._sizes = np.bincount(self._codes[is_valid], minlength=count_groups(self._codes))
        self._means = group_means(self._codes, labels)
        unexplained_fraction = 1 - group_agreement(self._codes, labels)
        is_usable = (
            is_usable and (self._sizes > 1).sum() >= _MIN_GROUPS and unexplained_fraction > 1e-6
        )
        order = np.argsort(self._codes, kind="stable")
        repeats = np.flatnonzero((np.diff(self._codes[order]) == 0) & is_valid[order][1:])[:1_000]
        self._pairs = order[repeats], order[repeats + 1]
        self._noise_variance = (
            unexplained_fraction * float(np.nanvar(labels)) if is_usable and len(repeats) else 0.0
        )

    @property
    def has_enough_variation(self) -> bool:
        """Whether enough groups have rows with different outcomes."""
        return self._noise_variance > 0

    def matches_group_labels(self, column: DraftColumn) -> bool:
        """Checks whether a full-length column matches each group's label mean or sum."""
        if not (self.has_enough_variation and is_numeric(column)):
            return False
        values = to_floats(column)
        if (np.abs(values[self._pairs[0]] - values[self._pairs[1]]) > 0).mean() > 0.05:
            return False  # it varies within groups
        column_means = group_means(self._codes, values)
        is_valid = ~np.isnan(column_means) & (self._sizes > 0)
        if (self._sizes[is_valid] > 1).sum() < _MIN_GROUPS:
            return False
        sizes, means = self._sizes[is_valid], self._means[is_valid]
        # With one winner in each race, or with ranks, the size of a group alone gives its mean.
        limit = min(
            self._noise_variance,
            self._residual_variance(np.column_stack([sizes, 1 / sizes]), means, sizes),
        )
        return limit > 1e-9 * self._noise_variance and any(
            self._residual_variance(candidate, means, sizes) < 0.25 * limit
            for candidate in self._candidate_means(column_means[is_valid], sizes)
        )

    @staticmethod
    def _candidate_means(values: Floats, sizes: Ints) -> Iterator[Floats]:
        yield values
        yield values / sizes

    @staticmethod
    def _residual_variance(values: Floats, means: Floats, sizes: Ints) -> float:
        """Returns the per-row residual variance of a linear fit to the group means."""
        weights = np.sqrt(sizes)
        design = np.column_stack([values, np.ones(len(values))]) * weights[:, None]
        errors = means * weights - design @ np.linalg.lstsq(design, means * weights, rcond=None)[0]
        return float((errors**2).mean())
