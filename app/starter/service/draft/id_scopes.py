"""Tests whether an id refers to the same entity across scopes, such as files or stores."""

from __future__ import annotations

import math
from collections.abc import Iterator
from functools import cached_property

import numpy as np

from tondo.app.starter.service.draft.event_times import find_event_time
from tondo.app.starter.service.draft.file_rows import correct_for_chance
from tondo.app.starter.service.draft.ids import as_key
from tondo.app.starter.service.draft.measures import (
    Ints,
    combine_codes,
    correlation,
    count_groups,
    count_pairs,
    group_codes,
    group_means,
    is_numeric,
    key_codes,
    take_rows,
    to_floats,
)
from tondo.app.starter.service.draft.tables import DraftColumn, Table

_MIN_EVIDENCE, _MIN_PAIRS, _SAMPLE_SIZE, _MAX_COLUMNS = 10, 100, 30_000, 30
_MIN_AGREEMENT, _MIN_DENSITY, _NEARLY_ALL_FRACTION = 0.5, 0.8, 0.95


class IdScopes:
    """Compares a table's ids across scopes. ``scopes`` maps rows to a scope index or -1."""

    def __init__(self, table: Table, key: str, scopes: Ints) -> None:
        self._table, self._key = table, as_key(table.columns[key])
        ids = group_codes([self._key.values])
        # A sample must have all rows of its ids.
        is_sampled = ids % max(1, min(table.rows // _SAMPLE_SIZE, count_groups(ids) // 100)) == 0
        self._rows = np.flatnonzero((ids >= 0) & (scopes >= 0) & is_sampled)
        self._ids, self._scopes = combine_codes(ids[self._rows]), scopes[self._rows]
        self._scoped_ids = combine_codes(self._ids, self._scopes)
        self._first_rows = np.unique(self._scoped_ids, return_index=True)[1]

    @property
    def is_shared(self) -> bool:
        """Whether a significant number of ids occur in more than one scope."""
        repeats = len(self._first_rows) - count_groups(self._ids)
        return repeats >= max(_MIN_EVIDENCE, 0.05 * count_groups(self._ids))

    @property
    def is_unique(self) -> bool:
        """Whether ids are nearly unique within each scope, beyond what chance explains."""
        expected_pairs = count_pairs(self._ids) * _collision_probability(self._scopes)
        return expected_pairs >= 4 and count_pairs(self._scoped_ids) <= 0.1 * expected_pairs

    @cached_property
    def agrees_across_scopes(self) -> bool:
        """Whether rows with the same id in different scopes match in another column."""
        # Pairs in the order of the rows would be alike in any column by which those are sorted.
        left_rows, right_rows = _adjacent_pairs(
            self._first_rows[np.argsort(self._scopes[self._first_rows])], self._ids
        )
        order = to_floats(take_rows(self._key, self._rows))
        for column in self._other_columns() if len(left_rows) else ():
            codes = group_codes([column.values]) + 1
            chance_rate = _collision_probability(codes)
            values = to_floats(column)
            values = values - group_means(self._scopes, values)[self._scopes]
            if column.dtype != "str" and abs(correlation(order, values)) > _MIN_AGREEMENT:
                is_exact = (codes[left_rows] == codes[right_rows]).mean() > _NEARLY_ALL_FRACTION
                if column.dtype != "time" or not is_exact:
                    continue  # it grows with the id in every scope, as a date or a counter does
            is_informative = len(left_rows) * (1 - chance_rate) >= _MIN_EVIDENCE / 2
            if (
                is_informative
                and correct_for_chance((codes[left_rows] == codes[right_rows]).mean(), chance_rate)
                > _MIN_AGREEMENT
            ):
                return True
            threshold = max(_MIN_AGREEMENT, 3 / np.sqrt(len(left_rows)))
            if (
                is_numeric(column)
                and correlation(values[left_rows], values[right_rows]) > threshold
            ):
                return True
        return False

    def attributes(self, *, over_time: bool) -> list[str]:
        """Returns the columns that are constant per scoped id but vary within a scope.

        If ``over_time`` is true, rows with the same id and timestamp, such as order lines, count
        once.
        """
        left_rows, right_rows = self._same_id_pairs(over_time=over_time)
        names = []
        for column in self._other_columns() if len(left_rows) else ():
            codes = group_codes([column.values]) + 1
            chance_rate = count_pairs(combine_codes(codes, self._scopes)) / count_pairs(
                self._scopes
            )
            is_informative = len(left_rows) * (1 - chance_rate) >= _MIN_EVIDENCE
            if (
                is_informative
                and correct_for_chance((codes[left_rows] == codes[right_rows]).mean(), chance_rate)
                > _NEARLY_ALL_FRACTION
            ):
                names.append(column.name)
        return names

    def stable_numeric_columns(self) -> list[str]:
        """Returns numeric columns that are stable for an id within a scope, but not across."""
        within_left, within_right = self._same_id_pairs(over_time=True)
        across_left, across_right = _adjacent_pairs(
            self._first_rows[np.argsort(self._scopes[self._first_rows])], self._ids
        )
        rows_before, rows_after = self._scope_changes()
        names = []
        for column in (
            filter(is_numeric, self._other_columns())
            if min(len(within_left), len(across_left)) >= _MIN_PAIRS
            else ()
        ):
            values = to_floats(column)
            values = values - group_means(self._scopes, values)[self._scopes]
            if correlation(values[rows_before], values[rows_after]) > _MIN_AGREEMENT:
                continue  # it follows the time in all scopes, as a row number does
            is_unrelated = abs(
                correlation(values[across_left], values[across_right])
            ) < 3 / np.sqrt(len(across_left))
            if (
                is_unrelated
                and correlation(values[within_left], values[within_right]) > _MIN_AGREEMENT
            ):
                names.append(column.name)
        return names

    @property
    def has_per_scope_ranges(self) -> bool:
        """Whether ids restart in each scope and reach different maximum values."""
        values = take_rows(self._key, self._rows[self._first_rows]).values
        ranks = np.unique(values.to_numpy(zero_copy_only=False), return_inverse=True)[1]
        scopes = combine_codes(self._scopes[self._first_rows])
        max_ranks = np.zeros(count_groups(scopes))
        np.maximum.at(max_ranks, scopes, ranks + 1)
        is_dense = (np.bincount(scopes) >= _MIN_DENSITY * max_ranks).all()
        return bool(
            is_dense
            and _MIN_EVIDENCE
            <= max_ranks.min()
            <= _MIN_DENSITY * max_ranks.max() - _MIN_EVIDENCE / 2
        )

    @property
    def increases_over_time(self) -> bool:
        """Whether ids increase over time within each scope, like order numbers."""
        if not (time := find_event_time(self._table)):
            return False
        rows, scopes = self._rows[self._first_rows], self._scopes[self._first_rows]
        ids = take_rows(self._key, rows).values.to_numpy(zero_copy_only=False)
        left_rows, right_rows = _adjacent_pairs(np.argsort(ids), scopes)
        times = to_floats(take_rows(self._table.columns[time], rows))
        return bool(
            (times[right_rows] > times[left_rows]).sum()
            >= _MIN_EVIDENCE * (1 + (times[right_rows] < times[left_rows]).sum())
        )

    def _same_id_pairs(self, *, over_time: bool) -> tuple[Ints, Ints]:
        """Returns index pairs for rows with the same id and scope."""
        rows = np.arange(len(self._rows))
        if over_time and (time := find_event_time(self._table)):
            time_codes = key_codes(self._table, [time])[self._rows]
            rows = np.unique(combine_codes(self._scoped_ids, time_codes), return_index=True)[1]
        return _adjacent_pairs(rows, self._scoped_ids)

    def _scope_changes(self) -> tuple[Ints, Ints]:
        """Returns index pairs for consecutive rows with the same id but different scopes."""
        rows = np.arange(len(self._rows))
        if time := find_event_time(self._table):
            rows = np.argsort(to_floats(take_rows(self._table.columns[time], self._rows)))
        left_rows, right_rows = _adjacent_pairs(rows, self._ids)
        is_change = self._scopes[left_rows] != self._scopes[right_rows]
        return left_rows[is_change], right_rows[is_change]

    def _other_columns(self) -> Iterator[DraftColumn]:
        for name, column in list(self._table.columns.items())[:_MAX_COLUMNS]:
            if name != self._key.name and "<" not in column.dtype and column.distinct_count > 1:
                yield take_rows(column, self._rows)


def _adjacent_pairs(rows: Ints, groups: Ints) -> tuple[Ints, Ints]:
    """Pairs each row with the next row in the same group."""
    rows = rows[np.argsort(groups[rows], kind="stable")]
    is_pair = np.diff(groups[rows]) == 0
    return rows[:-1][is_pair], rows[1:][is_pair]


def _collision_probability(codes: Ints) -> float:
    """Returns the probability that two random rows have the same code."""
    return count_pairs(codes) / max(1, math.comb(len(codes), 2))
