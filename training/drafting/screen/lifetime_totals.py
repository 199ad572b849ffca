"""Tests columns that describe an entity against the aggregates that include its later rows."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from tondo.training.checks.leaks import LEAK_THRESHOLD
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.profile.event_times import linked_event_time
from tondo.training.drafting.profile.ids import value_columns
from tondo.training.drafting.profile.measures import (
    as_numbers,
    correlation,
    count_groups,
    is_unique,
    key_codes,
    shared_codes,
)
from tondo.training.drafting.profile.prior_events import PriorEvents
from tondo.training.drafting.screen.giveaway import gives_away, prediction_errors
from tondo.training.drafting.tables import DraftColumn, Floats, Ints, Mask, Table
from tondo.training.drafting.target.main_table import MainTable

_MIN_ENTITIES, _MAX_ENTITIES, _MAX_COLUMNS, _MAX_CATEGORIES = 15, 5_000, 30, 8
_RARE_FRACTION, _MIN_INFORMATIVE_ENTITIES = 0.02, 8
_MIN_GAIN = 0.2


@dataclass(frozen=True)
class _Total:
    """An aggregate of each entity's rows, including the later ones.

    Attributes:
        source: The aggregated column, or None for an aggregate of the rows themselves.
        references: Aggregates that a column from before the later rows predicts at least as well.
        known: What explains the total without being a leak, as the size of a race does its ranks.
        divisor: Turns a sum into a mean, which is easier to recognize if it is not exact.
    """

    name: str
    source: DraftColumn | None
    values: Floats
    references: Sequence[Floats]
    known: Floats
    limit: float
    divisor: Floats | float = 1.0

    def is_revealed_by(self, column: Floats) -> bool:
        """Checks whether a value for each entity gives the total away."""
        column = column / self.divisor
        rows = self._rows & ~np.isnan(column)
        if rows.sum() < _MIN_ENTITIES:
            return False
        errors = prediction_errors(column[rows], self.values[rows])
        return self._beats(errors, self._known_errors[rows[self._rows]]) and all(
            self._beats(errors, prediction_errors(column[rows], each[rows]))
            for each in self.references
        )

    @cached_property
    def _rows(self) -> Mask:
        return np.asarray(~np.isnan(np.stack([self.values, *self.references])).any(axis=0))

    @cached_property
    def _known_errors(self) -> Floats:
        return prediction_errors(self.known[self._rows], self.values[self._rows])

    def _beats(self, errors: Floats, reference: Floats) -> bool:
        sizes, values = errors + reference, self.values[self._rows]
        is_error = sizes > 1e-12 * values.var() + 1e-24 * (values**2).mean()  # and not rounding
        if not is_error.any():
            return False
        # Neither the busiest entities nor a few with lost rows should decide.
        weights = is_error / np.maximum(sizes, np.quantile(sizes[is_error], 0.8))
        return gives_away(errors * weights, reference * weights, self.limit)


class LifetimeTotals:
    """The aggregates, in the main table and the linked ones, that an export may have included."""

    def __init__(self, main: MainTable, paths: JoinPaths) -> None:
        self._main, self._paths = main, paths
        self._times = (
            main.table.columns[main.time].floats if main.time else np.zeros(main.table.rows)
        )
        self._is_labeled = ~np.isnan(main.outcome.column.floats + self._times)
        self._codes: dict[tuple[str, ...], Ints] = {}
        self._totals: dict[tuple[str, ...], list[_Total]] = {}

    def reason(self, key: tuple[str, ...], column: DraftColumn) -> str:
        """Returns the reason why a column seems to be a lifetime total, or ""."""
        is_text = column.dtype == "str" and column.distinct_count > _MAX_CATEGORIES
        if is_text or column.is_list or column.dtype == "time" or not self._is_labeled.any():
            return ""
        if key not in self._codes:
            self._codes[key] = key_codes(self._main.table, key)
        has_value = (self._codes[key] >= 0) & ~np.isnan(column.floats)
        codes, values = self._codes[key][has_value], column.floats[has_value]
        entity_values = np.full(count_groups(self._codes[key]), np.nan)
        entity_values[codes] = values
        # A column that is nearly always zero would look constant if all rows counted.
        max_changes = min(_RARE_FRACTION * len(values), 0.2 * _count_informative(values))
        if (entity_values[codes] != values).sum() > max_changes or not _varies(entity_values):
            return ""
        if key not in self._totals:
            totals = (*self._main_totals(key), *self._linked_totals(key))
            self._totals[key] = [total for total in totals if _varies(total.values)]
        for total in self._totals[key]:
            if total.is_revealed_by(entity_values[:_MAX_ENTITIES]) and not self._is_copy(
                column, total.source
            ):
                rows = "future rows" if self._main.time else "the predicted row"
                return (
                    f"it seems to be computed from {total.name} with the same "
                    f"{' and '.join(key)}, including {rows}"
                )
        return ""

    def _is_copy(self, column: DraftColumn, source: DraftColumn | None) -> bool:
        """A value that rarely changes resembles its own mean, but is not computed from it."""
        columns = self._main.table.columns
        return (
            source is not None
            and source.name != self._main.outcome.column.name
            and all(columns.get(each.name) is each for each in (column, source))
            and abs(correlation(column.floats, source.floats)) > 1 - 1e-9
        )

    def _main_totals(self, key: tuple[str, ...]) -> Iterator[_Total]:
        table, label = self._main.table, self._main.outcome.column
        if is_unique(table, key):
            return
        events = _Events(table, self._codes[key], count_groups(self._codes[key]), self._times)
        is_later = events.positions >= events.sizes[events.codes] // 2
        is_later &= events.times >= self._times[self._is_labeled].min()
        yield from events.totals(label, is_later)
        # If an entity's rows have one time, their other columns are all known then.
        if self._has_later_rows(key, table, key, self._main.time):
            yield from events.row_totals(events.times > np.median(self._times[self._is_labeled]))
            for column in value_columns(table)[:_MAX_COLUMNS]:
                yield from events.totals(column, is_later) if column.name != label.name else ()

    def _linked_totals(self, key: tuple[str, ...]) -> Iterator[_Total]:
        main, codes = self._main.table, self._codes[key]
        for name, joins in self._paths.joins.items():
            table = self._paths.tables[name]
            time = linked_event_time(table)
            for other in (join.other_columns for join in joins if join.columns == key):
                if is_unique(table, other) or not self._has_later_rows(key, table, other, time):
                    continue
                owners = shared_codes(main.select(key), table.select(other))[1]
                events = _Events(table, owners, count_groups(codes), table.columns[time].floats)
                is_later = events.times > np.median(self._times[self._is_labeled])
                if is_unique(main, key):
                    is_later = events.times >= self._times[codes >= 0][events.codes]
                    # The amount of an invoice is known first, and its payments add up to it.
                    if is_later.sum() >= 0.9 * len(is_later):
                        continue
                yield from events.row_totals(is_later)
                for column in value_columns(table)[:_MAX_COLUMNS]:
                    yield from events.totals(column, is_later)

    def _has_later_rows(
        self, key: Sequence[str], table: Table, other: Sequence[str], time: str
    ) -> bool:
        if not (self._main.time and time):
            return False
        keys = self._main.table.select(key)
        events = PriorEvents(keys, self._times, table.select(other), table.columns[time])
        return bool((events.count(1, np.inf)[self._is_labeled] > 0).mean() > _RARE_FRACTION)


class _Events:
    """The rows of a table that belong to the first entities, sorted by entity and time.

    Given a value that was set in advance, earlier and later rows vary independently or together, so
    their sum is no easier to predict than their difference. Given their total, it is.
    """

    def __init__(self, table: Table, codes: Ints, entity_count: int, times: Floats) -> None:
        self._name, self._count = f"all rows of {table.name}", min(entity_count, _MAX_ENTITIES)
        rows = np.flatnonzero((codes >= 0) & (codes < self._count) & ~np.isnan(times))
        self._rows = rows[np.lexsort((times[rows], codes[rows]))]
        self.codes, self.times = codes[self._rows], times[self._rows]
        self.sizes = self._reduce("sum", np.ones(len(rows)))
        self.positions = np.arange(len(rows)) - np.searchsorted(self.codes, self.codes)

    def row_totals(self, is_later: Mask) -> Iterator[_Total]:
        """Yields the count and the latest time. ``is_later`` must not depend on the count."""
        # Rows that come in one burst differ between periods, so random halves are a reference too.
        # An entity is often only listed because it has a first row, so that one is not chance.
        signs = np.random.default_rng(0).choice([-1.0, 1.0], len(is_later))
        halves = np.where(self.positions > 0, signs, 0.0)
        periods = np.where(is_later, -1.0, 1.0)
        differences = [self._reduce("sum", each) for each in (periods, halves)]
        name, nothing = f"the count of {self._name}", np.zeros(self._count)
        yield _Total(name, None, self.sizes, differences, nothing, _MIN_GAIN)
        name = f"the latest timestamp across {self._name}"
        yield self._exact_total(name, None, "last", self.times, is_later)

    def totals(self, column: DraftColumn, is_later: Mask) -> Iterator[_Total]:
        """Yields the aggregates of a column."""
        name = f"{column.name} across {self._name}"
        for values in (each[self._rows] for each in as_numbers(column)):
            earlier, later = (self._reduce("mean", values, mask) for mask in (~is_later, is_later))
            mean = _Total(name, column, earlier + later, [earlier - later], self.sizes, _MIN_GAIN)
            yield from (mean, replace(mean, divisor=np.maximum(self.sizes, 1)))
            for kind in ("sum", "maximum", "minimum", "last"):
                yield self._exact_total(name, column, kind, values, is_later)

    def _exact_total(
        self, name: str, column: DraftColumn | None, kind: str, values: Floats, is_later: Mask
    ) -> _Total:
        overall, earlier = self._reduce(kind, values), self._reduce(kind, values, ~is_later)
        return _Total(name, column, overall, [earlier], self.sizes, LEAK_THRESHOLD)

    def _reduce(self, kind: str, values: Floats, mask: Mask | bool = True) -> Floats:
        is_counted = mask & ~np.isnan(values)
        codes, values = self.codes[is_counted], values[is_counted]
        if kind in ("sum", "mean"):
            sums = np.bincount(codes, values, self._count).astype(np.float64)
            counts = np.bincount(codes, minlength=self._count)
            return sums if kind == "sum" else sums / np.where(counts, counts, np.nan)
        result = np.full(self._count, np.nan)
        if kind == "last":
            result[codes] = values
        else:
            (np.fmax if kind == "maximum" else np.fmin).at(result, codes, values)
        return result


def _varies(values: Floats) -> bool:
    """Checks whether enough entities differ from the rest to rule out chance matches."""
    return _count_informative(values) >= _MIN_INFORMATIVE_ENTITIES


def _count_informative(values: Floats) -> int:
    """Counts the non-NaN values that differ from the mode."""
    counts = np.unique(values[~np.isnan(values)], return_counts=True)[1]
    return int(counts.sum() - counts.max(initial=0))
