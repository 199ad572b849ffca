"""Detects columns that aggregate an entity's entire history, including future rows.

Being predictive does not prove leakage: a credit limit is predictive too. Instead, the test
conditions on the column. Earlier and later rows remain independent if the column was set in
advance, but become negatively correlated if it is their total.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow.compute as pc

from tondo.app.starter.service.draft.end_rows import EndRowLeakDetector
from tondo.app.starter.service.draft.measures import (
    Ints,
    Mask,
    correlation,
    count_groups,
    is_numeric,
    is_unique,
    key_codes,
    shared_codes,
    to_floats,
)
from tondo.app.starter.service.draft.outcomes import Outcome
from tondo.app.starter.service.draft.preparing import JoinKeys, category_values, select_columns
from tondo.app.starter.service.draft.prior_events import PriorEvents
from tondo.app.starter.service.draft.routes import JoinPaths, linked_event_time
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.training.package.arrays import Floats

_MIN_ENTITIES, _MAX_ENTITIES, _MAX_COLUMNS = 15, 5_000, 30
_MIN_INFORMATIVE_ENTITIES = 8
"""The minimum number of entities that differ from the mode, to rule out chance matches."""
_RARE_FRACTION = 0.02
_NUM_SEGMENTS = 8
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


class _EntityEvents:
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
class _CandidateAggregates:
    """The candidate aggregates that a lifetime total may be derived from.

    ``counts`` divides the rows by time, and ``random_counts`` at random; both are None for a table
    without a time.
    """

    sizes: Floats
    counts: _Aggregate | None
    random_counts: _Aggregate | None
    means: Sequence[_Aggregate]
    others: Sequence[_Aggregate]

    def exclude(self, names: Collection[str]) -> _CandidateAggregates:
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


class LifetimeTotalDetector:
    """Detects lifetime totals by comparing columns with aggregates over the same key."""

    def __init__(self, main_table: Table, time: str, outcome: Outcome, routes: JoinPaths) -> None:
        self._main, self._time, self._outcome, self._routes = main_table, time, outcome, routes
        self._aggregates: dict[tuple[str, ...], list[_CandidateAggregates]] = {}
        self._end_row_detectors: dict[tuple[str, ...], EndRowLeakDetector] = {}
        self._codes: dict[tuple[str, ...], Ints] = {}
        self._moments = to_floats(main_table.columns[time]) if time else np.zeros(main_table.rows)
        self._is_labeled = ~np.isnan(to_floats(outcome.column)) & ~np.isnan(self._moments)

    def reason(self, key: tuple[str, ...], column: DraftColumn) -> str:
        """Returns the reason why a column seems to be a lifetime total, or ""."""
        is_category = column.dtype in ("str", "bool") and column.distinct_count <= _NUM_SEGMENTS
        if "<" in column.dtype or column.dtype == "time" or not self._is_labeled.any():
            return ""
        if key not in self._codes:
            self._codes[key] = key_codes(self._main, key)
        codes, values = self._codes[key], to_floats(column)
        has_value = (codes >= 0) & ~np.isnan(values)
        entity_values = np.full(count_groups(codes), np.nan)
        entity_values[codes[has_value]] = values[has_value]
        # A column that is nearly always zero would look constant if all rows counted.
        change_count = (entity_values[codes[has_value]] != values[has_value]).sum()
        if change_count > min(
            _RARE_FRACTION * has_value.sum(), 0.2 * _count_informative(values[has_value])
        ):
            return ""  # it changes from row to row
        if _count_informative(entity_values) < _MIN_INFORMATIVE_ENTITIES:
            return ""
        if is_numeric(column) or is_category:
            if key not in self._aggregates:
                self._aggregates[key] = [*self._main_aggregates(key), *self._linked_aggregates(key)]
            copies = self._find_copies(column)
            for aggregates in self._aggregates[key]:
                if name := aggregates.exclude(copies).find_match(
                    entity_values[:_MAX_ENTITIES], is_quantity=not is_category
                ):
                    rows = "future rows" if self._time else "the predicted row"
                    entity_clause = f"the same {' and '.join(key)}"
                    return (
                        f"it seems to be computed from {name} with {entity_clause}, including "
                        f"{rows}"
                    )
        return self.end_row_detector(key).reason(column)

    def end_row_detector(self, key: tuple[str, ...]) -> EndRowLeakDetector:
        """Returns the cached first/last-row leak detector for a key."""
        if key not in self._end_row_detectors:
            self._end_row_detectors[key] = EndRowLeakDetector(
                self._main, self._time, self._outcome, key
            )
        return self._end_row_detectors[key]

    def _find_copies(self, column: DraftColumn) -> set[str]:
        """Returns the aggregate names for ``column`` and its re-encoded copies.

        A value that rarely changes resembles its own mean, but is not computed from it.
        """
        main_table, values = self._main, to_floats(column)
        if main_table.columns.get(column.name) is not column:
            return set()
        return {
            _aggregate_name(main_table, name)
            for name, other in main_table.columns.items()
            if other.distinct_count == column.distinct_count and name != self._outcome.column.name
            if other is column or abs(correlation(values, to_floats(other))) > 1 - 1e-9
        }

    def _main_aggregates(self, key: tuple[str, ...]) -> Iterator[_CandidateAggregates]:
        main_table, codes = self._main, self._codes[key]
        if is_unique(main_table, key):
            return
        events = _EntityEvents(codes, min(count_groups(codes), _MAX_ENTITIES), self._moments)
        is_later = events.positions >= events.sizes[events.codes] // 2
        is_later &= events.times >= self._moments[self._is_labeled].min()
        label = self._outcome.column.name
        if self._has_later_rows(main_table, JoinKeys(key, key), self._time):
            names = dict.fromkeys([label, *self._routes.values(main_table.name)])
            is_after_cutoff = events.times > np.median(self._moments[self._is_labeled])
            yield _compute_aggregates(main_table, [*names], events, is_later, is_after_cutoff)
        else:  # the other columns of all these rows are known at the same time
            yield _compute_aggregates(main_table, [label], events, is_later, None)

    def _linked_aggregates(self, key: tuple[str, ...]) -> Iterator[_CandidateAggregates]:
        entity_count = min(count_groups(self._codes[key]), _MAX_ENTITIES)
        for name, joins in self._routes.joins.items():
            table = self._routes.tables[name]
            time = linked_event_time(table)
            for join in joins:
                if join.columns != key or not self._has_later_rows(table, join, time):
                    continue
                if is_unique(table, join.other_columns):
                    continue  # a description of each entity
                main_keys = select_columns(self._main, key)
                _, codes = shared_codes(main_keys, select_columns(table, join.other_columns))
                events = _EntityEvents(codes, entity_count, to_floats(table.columns[time]))
                cutoffs = np.full(len(events.rows), np.median(self._moments[self._is_labeled]))
                if is_unique(self._main, key):
                    cutoffs = self._moments[self._codes[key] >= 0][events.codes]
                    # The amount of an invoice is known first, and its payments add up to it.
                    if (events.times < cutoffs).sum() <= 0.1 * len(cutoffs):
                        continue
                is_later = events.times > cutoffs
                yield _compute_aggregates(
                    table, self._routes.values(name), events, is_later, is_later
                )

    def _has_later_rows(self, table: Table, join: JoinKeys, time: str) -> bool:
        if not (self._time and time):
            return False
        main_keys, linked_keys = (
            select_columns(self._main, join.columns),
            select_columns(table, join.other_columns),
        )
        later_counts = PriorEvents(
            main_keys, self._moments, linked_keys, table.columns[time]
        ).count(1, np.inf)
        return bool((later_counts[self._is_labeled] > 0).mean() > _RARE_FRACTION)


def _compute_aggregates(
    table: Table,
    names: Sequence[str],
    events: _EntityEvents,
    is_later: Mask,
    is_after_cutoff: Mask | None,
) -> _CandidateAggregates:
    """Computes a table's candidate aggregates.

    ``is_after_cutoff`` splits the rows for counting, so it must not depend on the row count.
    """
    rows = f"all rows of {table.name}"
    means, other_aggregates = [], []
    for column in select_columns(table, names[:_MAX_COLUMNS]):
        name = _aggregate_name(table, column.name)
        parts = [
            to_floats(DraftColumn(name, "bool", pc.equal(column.values, text)))
            for text in category_values(column)
        ]
        for values in parts if column.dtype == "str" else [to_floats(column)]:
            means.append(events.aggregate(name, "mean", values[events.rows], is_later))
            if is_after_cutoff is not None:
                other_aggregates.append(
                    events.aggregate(name, "sum", values[events.rows], is_after_cutoff)
                )
                other_aggregates += [
                    events.aggregate(name, kind, values[events.rows], is_later)
                    for kind in ("maximum", "minimum", "last")
                ]
    if is_after_cutoff is None:
        return _CandidateAggregates(events.sizes, None, None, means, other_aggregates)
    other_aggregates.append(
        events.aggregate(f"the latest timestamp across {rows}", "last", events.times, is_later)
    )
    name, ones = f"the count of {rows}", np.ones(len(events.rows))
    is_sampled = np.random.default_rng(0).random(len(ones)) < 0.5
    # An entity is often only listed because it has a first row, so that one is not chance.
    is_after_first = (events.positions > 0).astype(np.float64)
    counts = events.aggregate(name, "sum", ones, is_after_cutoff)
    random_counts = events.aggregate(name, "sum", is_after_first, is_sampled)
    return _CandidateAggregates(events.sizes, counts, random_counts, means, other_aggregates)


def _aggregate_name(table: Table, column: str) -> str:
    return f"{column} across all rows of {table.name}"


def _count_informative(values: Floats) -> int:
    """Counts the non-NaN values that differ from the mode."""
    counts = np.unique(values[~np.isnan(values)], return_counts=True)[1]
    return int(counts.sum() - counts.max(initial=0))


def _mask_outliers(values: Floats, totals: Floats) -> Floats:
    """Replaces the worst-fitting values with NaN, to tolerate incomplete exports."""
    rows = np.flatnonzero(~(np.isnan(values) | np.isnan(totals)))
    count = int(
        _RARE_FRACTION * min(_count_informative(values[rows]), _count_informative(totals[rows]))
    )
    if not count:
        return values
    design = np.column_stack([values[rows], np.ones(len(rows))])
    design[:, 0] = (design[:, 0] - design[:, 0].mean()) / design[:, 0].std()
    errors = np.abs(totals[rows] - design @ np.linalg.lstsq(design, totals[rows], rcond=None)[0])
    masked_values = values.copy()
    masked_values[rows[np.argsort(errors)[-count:]]] = np.nan
    return masked_values


def _matches_aggregate(values: Floats, aggregate: _Aggregate) -> bool:
    """Checks whether ``values`` track the all-time aggregate rather than only earlier rows."""
    if _MATCH_TOLERANCE < 1 - correlation(values, aggregate.overall) ** 2 < 0.2:
        values = _mask_outliers(values, aggregate.overall)
    fit_error = 1 - correlation(values, aggregate.overall) ** 2
    is_valid = ~(np.isnan(values) | np.isnan(aggregate.earlier))
    if fit_error > _MATCH_TOLERANCE or is_valid.sum() < _MIN_ENTITIES:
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
    dof = int(is_valid.sum()) - _NUM_SEGMENTS * len(controls) - 3
    if dof < _MIN_ENTITIES:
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
        if len(knots) > _NUM_SEGMENTS + 1:
            knots = np.unique(np.quantile(values, np.linspace(0, 1, _NUM_SEGMENTS + 1)))
        basis += [np.interp(values, knots, peak) for peak in np.eye(len(knots))[1:]]
    design = np.column_stack(basis)
    return np.asarray(targets - design @ np.linalg.lstsq(design, targets, rcond=None)[0])


def _ranks(values: Floats) -> Floats:
    _, codes, counts = np.unique(values.round(8), return_inverse=True, return_counts=True)
    return np.asarray((np.cumsum(counts) - counts / 2)[codes])
