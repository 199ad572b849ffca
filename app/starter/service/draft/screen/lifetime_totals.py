"""Detects columns that describe an entity at the time of the export, and so include its future."""

from __future__ import annotations

from collections.abc import Iterator

import numpy as np

from tondo.app.starter.service.draft.link.paths import JoinPaths
from tondo.app.starter.service.draft.profile.event_times import linked_event_time
from tondo.app.starter.service.draft.profile.ids import value_columns
from tondo.app.starter.service.draft.profile.measures import (
    correlation,
    count_groups,
    is_numeric,
    is_unique,
    key_codes,
    shared_codes,
)
from tondo.app.starter.service.draft.profile.prior_events import PriorEvents
from tondo.app.starter.service.draft.screen.aggregates import (
    MIN_ENTITIES,
    NUM_SEGMENTS,
    CandidateAggregates,
    EntityEvents,
    aggregate_name,
    compute_aggregates,
    count_informative,
)
from tondo.app.starter.service.draft.steps.running import JoinKeys
from tondo.app.starter.service.draft.tables import DraftColumn, Floats, Ints, Table
from tondo.app.starter.service.draft.target.main_table import MainTable
from tondo.training.checks.leaks import LEAK_THRESHOLD, explained_variance

_MAX_ENTITIES, _RARE_FRACTION = 5_000, 0.02
_MIN_INFORMATIVE_ENTITIES = 8
"""The minimum number of entities that differ from the mode, to rule out chance matches."""


class LifetimeTotalDetector:
    """Detects lifetime totals by comparing columns with aggregates over the same key."""

    def __init__(self, main: MainTable, paths: JoinPaths) -> None:
        main_table, time, outcome = main.table, main.time, main.outcome
        self._main, self._time, self._outcome, self._paths = main_table, time, outcome, paths
        self._aggregates: dict[tuple[str, ...], list[CandidateAggregates]] = {}

        self._codes: dict[tuple[str, ...], Ints] = {}
        self._moments = main_table.columns[time].floats if time else np.zeros(main_table.rows)
        self._is_labeled = ~np.isnan(outcome.column.floats) & ~np.isnan(self._moments)

    def reason(self, key: tuple[str, ...], column: DraftColumn) -> str:
        """Returns the reason why a column seems to be a lifetime total, or ""."""
        is_category = column.dtype in ("str", "bool") and column.distinct_count <= NUM_SEGMENTS
        if column.is_list or column.dtype == "time" or not self._is_labeled.any():
            return ""
        if key not in self._codes:
            self._codes[key] = key_codes(self._main, key)
        codes, values = self._codes[key], column.floats
        has_value = (codes >= 0) & ~np.isnan(values)
        entity_values = np.full(count_groups(codes), np.nan)
        entity_values[codes[has_value]] = values[has_value]
        # A column that is nearly always zero would look constant if all rows counted.
        change_count = (entity_values[codes[has_value]] != values[has_value]).sum()
        if change_count > min(
            _RARE_FRACTION * has_value.sum(), 0.2 * count_informative(values[has_value])
        ):
            return ""  # it changes from row to row
        if count_informative(entity_values) < _MIN_INFORMATIVE_ENTITIES:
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
        return self._last_row_reason(key, values)

    def _last_row_reason(self, key: tuple[str, ...], values: Floats) -> str:
        """Detects a copy of each entity's last outcome, such as a customer's current status."""
        codes = self._codes[key]
        rows = np.flatnonzero((codes >= 0) & self._is_labeled)
        rows = rows[np.lexsort((self._moments[rows], codes[rows]))]
        is_last, labels = np.diff(codes[rows], append=-1) != 0, self._outcome.numbers()
        if min(is_last.sum(), (~is_last).sum()) < 2 * MIN_ENTITIES:
            return ""
        last, others = (
            explained_variance(values[each], labels[each])
            for each in (rows[is_last], rows[~is_last])
        )
        reason = (
            f"it is {self._outcome.column.name} of the last row with the same {' and '.join(key)}"
        )
        return reason if last > max(LEAK_THRESHOLD, others + 0.1) else ""

    def _find_copies(self, column: DraftColumn) -> set[str]:
        """Returns the aggregate names for ``column`` and its re-encoded copies.

        A value that rarely changes resembles its own mean, but is not computed from it.
        """
        main_table, values = self._main, column.floats
        if main_table.columns.get(column.name) is not column:
            return set()
        return {
            aggregate_name(main_table, name)
            for name, other in main_table.columns.items()
            if other.distinct_count == column.distinct_count and name != self._outcome.column.name
            if other is column or abs(correlation(values, other.floats)) > 1 - 1e-9
        }

    def _main_aggregates(self, key: tuple[str, ...]) -> Iterator[CandidateAggregates]:
        main_table, codes = self._main, self._codes[key]
        if is_unique(main_table, key):
            return
        events = EntityEvents(codes, min(count_groups(codes), _MAX_ENTITIES), self._moments)
        is_later = events.positions >= events.sizes[events.codes] // 2
        is_later &= events.times >= self._moments[self._is_labeled].min()
        label = self._outcome.column.name
        if self._has_later_rows(main_table, JoinKeys(key, key), self._time):
            names = dict.fromkeys([label, *(column.name for column in value_columns(main_table))])
            is_after_cutoff = events.times > np.median(self._moments[self._is_labeled])
            yield compute_aggregates(main_table, [*names], events, is_later, is_after_cutoff)
        else:  # the other columns of all these rows are known at the same time
            yield compute_aggregates(main_table, [label], events, is_later, None)

    def _linked_aggregates(self, key: tuple[str, ...]) -> Iterator[CandidateAggregates]:
        entity_count = min(count_groups(self._codes[key]), _MAX_ENTITIES)
        for name, joins in self._paths.joins.items():
            table = self._paths.tables[name]
            time = linked_event_time(table)
            for join in joins:
                if join.columns != key or not self._has_later_rows(table, join, time):
                    continue
                if is_unique(table, join.other_columns):
                    continue  # a description of each entity
                main_keys = self._main.select(key)
                _, codes = shared_codes(main_keys, table.select(join.other_columns))
                events = EntityEvents(codes, entity_count, table.columns[time].floats)
                cutoffs = np.full(len(events.rows), np.median(self._moments[self._is_labeled]))
                if is_unique(self._main, key):
                    cutoffs = self._moments[self._codes[key] >= 0][events.codes]
                    # The amount of an invoice is known first, and its payments add up to it.
                    if (events.times < cutoffs).sum() <= 0.1 * len(cutoffs):
                        continue
                is_later = events.times > cutoffs
                yield compute_aggregates(
                    table,
                    [column.name for column in value_columns(table)],
                    events,
                    is_later,
                    is_later,
                )

    def _has_later_rows(self, table: Table, join: JoinKeys, time: str) -> bool:
        if not (self._time and time):
            return False
        main_keys, linked_keys = (
            self._main.select(join.columns),
            table.select(join.other_columns),
        )
        later_counts = PriorEvents(
            main_keys, self._moments, linked_keys, table.columns[time]
        ).count(1, np.inf)
        return bool((later_counts[self._is_labeled] > 0).mean() > _RARE_FRACTION)
