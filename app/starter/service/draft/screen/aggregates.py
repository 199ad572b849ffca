"""Tests whether a value for each entity was computed from all of its rows, including later ones.

Being predictive does not prove that: a credit limit is predictive too. Instead, the test conditions
on the value. Earlier and later rows remain independent if it was set in advance, but become
negatively correlated if it is their total.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow.compute as pc

from tondo.app.starter.service.draft.profile.measures import category_values, correlation
from tondo.app.starter.service.draft.tables import DraftColumn, Floats, Ints, Mask, Table

MIN_ENTITIES, _MAX_COLUMNS = 15, 30
NUM_SEGMENTS = 8
"""The number of segments in a piecewise linear fit."""
_STANDARD_ERRORS = 5
_MATCH_TOLERANCE = 0.002
"""The maximum fraction of unexplained variance for a column to match an aggregate."""


@dataclass(frozen=True, slots=True)
class _Aggregate:
    """A per-entity aggregate over all rows, the earlier rows and the later rows."""

    name: str
    overall: Floats
    earlier: Floats
    later: Floats


class EntityEvents:
    """A table's rows grouped by entity. Rows whose entity code is -1 are ignored."""

    def __init__(self, codes: Ints, entity_count: int, times: Floats) -> None:
        rows = np.flatnonzero((codes >= 0) & (codes < entity_count) & ~np.isnan(times))
        self.rows = rows[np.lexsort((times[rows], codes[rows]))]
        self.codes, self.times, self._entity_count = (
            codes[self.rows],
            times[self.rows],
            entity_count,
        )
        self.sizes = np.bincount(self.codes, minlength=entity_count).astype(np.float64)
        self.positions = np.arange(len(rows)) - np.searchsorted(self.codes, self.codes)

    def aggregate(self, name: str, kind: str, values: Floats, is_later: Mask) -> _Aggregate:
        """Aggregates by entity. ``values`` and ``is_later`` follow the order of ``rows``."""
        masks = (np.ones_like(is_later), ~is_later, is_later)
        return _Aggregate(name, *(self._reduce(kind, values, mask) for mask in masks))

    def _reduce(self, kind: str, values: Floats, is_counted: Mask) -> Floats:
        is_counted = is_counted & ~np.isnan(values)
        codes, values = self.codes[is_counted], values[is_counted]
        if kind in ("sum", "mean"):
            sums = np.bincount(codes, values, self._entity_count).astype(np.float64)
            counts = np.bincount(codes, minlength=self._entity_count)
            return sums if kind == "sum" else sums / np.where(counts, counts, np.nan)
        result = np.full(self._entity_count, np.nan)
        if kind == "last":
            result[codes] = values
        else:
            (np.fmax if kind == "maximum" else np.fmin).at(result, codes, values)
        return result


@dataclass(frozen=True, slots=True)
class CandidateAggregates:
    """The candidate aggregates that a lifetime total may be derived from.

    ``counts`` divides the rows by time, and ``random_counts`` at random; both are None for a table
    without a time.
    """

    sizes: Floats
    counts: _Aggregate | None
    random_counts: _Aggregate | None
    means: Sequence[_Aggregate]
    others: Sequence[_Aggregate]

    def exclude(self, names: Collection[str]) -> CandidateAggregates:
        """Returns a copy without the named aggregates."""
        means = [each for each in self.means if each.name not in names]
        return replace(self, means=means, others=[a for a in self.others if a.name not in names])

    def find_match(self, values: Floats, *, is_quantity: bool) -> str:
        """Returns the name of the aggregate that ``values`` are derived from, or ""."""
        # The mean rank in a race follows from the number of starters, who are all known.
        is_size = not self.counts and 1 - correlation(values, self.sizes) ** 2 <= _MATCH_TOLERANCE
        for aggregate in (self.counts, *self.means, *self.others):
            if aggregate and is_quantity and not is_size and _matches_aggregate(values, aggregate):
                return aggregate.name
        if (
            self.counts
            and self.random_counts
            # Rows at regular intervals also vary less than chance would, but not between periods.
            and _includes_later_rows(values, self.random_counts)
            and _partial_correlation(self.counts, [values])[0] < -0.1
        ):
            return self.counts.name
        implied_means = values / np.where(self.sizes, self.sizes, np.nan)
        for aggregate in self.means:
            for candidate in (values, implied_means) if is_quantity else (values,):
                is_correlated = (
                    not is_quantity or abs(correlation(candidate, aggregate.overall)) > 0.15
                )
                if is_correlated and _includes_later_rows(candidate, aggregate, self.sizes):
                    return aggregate.name
        return ""


def compute_aggregates(
    table: Table,
    names: Sequence[str],
    events: EntityEvents,
    is_later: Mask,
    is_after_cutoff: Mask | None,
) -> CandidateAggregates:
    """Computes a table's candidate aggregates.

    ``is_after_cutoff`` splits the rows for counting, so it must not depend on the row count.
    """
    rows = f"all rows of {table.name}"
    means, other_aggregates = [], []
    for column in table.select(names[:_MAX_COLUMNS]):
        name = aggregate_name(table, column.name)
        parts = [
            DraftColumn(name, "bool", pc.equal(column.values, text)).floats
            for text in category_values(column)
        ]
        for values in parts if column.dtype == "str" else [column.floats]:
            means.append(events.aggregate(name, "mean", values[events.rows], is_later))
            is_later_sum = is_later if is_after_cutoff is None else is_after_cutoff
            other_aggregates.append(
                events.aggregate(name, "sum", values[events.rows], is_later_sum)
            )
            if is_after_cutoff is not None:
                other_aggregates += [
                    events.aggregate(name, kind, values[events.rows], is_later)
                    for kind in ("maximum", "minimum", "last")
                ]
    if is_after_cutoff is None:
        return CandidateAggregates(events.sizes, None, None, means, other_aggregates)
    other_aggregates.append(
        events.aggregate(f"the latest timestamp across {rows}", "last", events.times, is_later)
    )
    name, ones = f"the count of {rows}", np.ones(len(events.rows))
    is_sampled = np.random.default_rng(0).random(len(ones)) < 0.5
    # An entity is often only listed because it has a first row, so that one is not chance.
    is_after_first = (events.positions > 0).astype(np.float64)
    counts = events.aggregate(name, "sum", ones, is_after_cutoff)
    random_counts = events.aggregate(name, "sum", is_after_first, is_sampled)
    return CandidateAggregates(events.sizes, counts, random_counts, means, other_aggregates)


def aggregate_name(table: Table, column: str) -> str:
    """Returns the name of a column's aggregates, for messages."""
    return f"{column} across all rows of {table.name}"


def count_informative(values: Floats) -> int:
    """Counts the non-NaN values that differ from the mode."""
    counts = np.unique(values[~np.isnan(values)], return_counts=True)[1]
    return int(counts.sum() - counts.max(initial=0))


def _matches_aggregate(values: Floats, aggregate: _Aggregate) -> bool:
    """Checks whether ``values`` track the all-time aggregate rather than only earlier rows."""
    if _MATCH_TOLERANCE < 1 - correlation(values, aggregate.overall) ** 2 < 0.2:
        # A few entities have lost rows, for example to a misspelled key.
        rows = np.flatnonzero(~np.isnan(values + aggregate.overall))
        errors = np.abs(_residuals(values[rows], [aggregate.overall[rows]]))
        values = values.copy()
        values[rows[errors > np.quantile(errors, 0.95)]] = np.nan
    fit_error = 1 - correlation(values, aggregate.overall) ** 2
    is_valid = ~(np.isnan(values) | np.isnan(aggregate.earlier))
    if fit_error > _MATCH_TOLERANCE or is_valid.sum() < MIN_ENTITIES:
        return False
    earlier_values = aggregate.earlier[is_valid]
    if not np.ptp(earlier_values):
        return not earlier_values.any()
    return bool(
        _residuals(earlier_values, [values[is_valid]]).var()
        > (20 * fit_error + 1e-4) * earlier_values.var()
    )


def _includes_later_rows(values: Floats, aggregate: _Aggregate, *controls: Floats) -> bool:
    """Checks whether past and future aggregates correlate negatively given ``values``."""
    partial_correlation, dof = _partial_correlation(aggregate, [values, *controls])
    if partial_correlation > -0.1:
        return False
    # With one winner in each race, the parts offset each other anyway.
    baseline = min(0.0, _partial_correlation(aggregate, controls, ~np.isnan(values))[0])
    baseline_z, partial_z = np.arctanh(np.clip([baseline, partial_correlation], -0.99, 0.99))
    return bool((baseline_z - partial_z) * np.sqrt(dof) > _STANDARD_ERRORS)


def _partial_correlation(
    aggregate: _Aggregate, controls: Sequence[Floats], mask: Mask | bool = True
) -> tuple[float, int]:
    """Computes the partial rank correlation between the earlier and later aggregates.

    Returns the correlation and its degrees of freedom.
    """
    is_valid = ~np.isnan([aggregate.earlier, aggregate.later, *controls]).any(axis=0) & mask
    dof = int(is_valid.sum()) - NUM_SEGMENTS * len(controls) - 3
    if dof < MIN_ENTITIES:
        return 0.0, 0
    parts = np.column_stack([aggregate.earlier, aggregate.later])[is_valid]
    residuals = _residuals(parts, [each[is_valid] for each in controls])
    if (residuals.var(axis=0) <= 1e-4 * parts.var(axis=0)).any() or not parts.std(axis=0).all():
        return 0.0, 0
    return correlation(*map(_ranks, (residuals / parts.std(axis=0)).T)), dof


def _residuals(targets: Floats, controls: Sequence[Floats]) -> Floats:
    """Returns the residuals of a piecewise linear fit on the controls."""
    basis = [np.ones(len(targets))]
    for values in controls:
        knots = np.unique(values)
        if len(knots) > NUM_SEGMENTS + 1:
            knots = np.unique(np.quantile(values, np.linspace(0, 1, NUM_SEGMENTS + 1)))
        basis += [np.interp(values, knots, peak) for peak in np.eye(len(knots))[1:]]
    design = np.column_stack(basis)
    return np.asarray(targets - design @ np.linalg.lstsq(design, targets, rcond=None)[0])


def _ranks(values: Floats) -> Floats:
    _, codes, counts = np.unique(values.round(8), return_inverse=True, return_counts=True)
    return np.asarray((np.cumsum(counts) - counts / 2)[codes])
