"""Finds every event's previous event with one sort, and copies its values to hidden columns."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

import numpy as np
import pyarrow as pa

from tondo.features.algebra.entity_keys import event_keys
from tondo.features.algebra.view import to_micros_array, typed_columns
from tondo.features.batch.order import argsort_by_code_and_time, argsort_selected, sort_tied_runs
from tondo.features.batch.picks import tie_break_keys, values_at
from tondo.features.batch.queries import Ints, Mask, entity_codes
from tondo.features.definitions.previous_columns import PreviousColumns
from tondo.features.definitions.request_events import supporting_aggregations
from tondo.features.definitions.views import FeatureView
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.previous import (
    HIDDEN_PREFIX,
    WINS_TIE_COLUMN,
    hidden_column,
    uses_previous,
    with_hidden_columns,
)


def with_previous(
    view: FeatureView, events: pa.Table, aggregations: Iterable[Aggregation]
) -> pa.Table:
    """Adds the hidden columns that some of a view's aggregations read, unless they are present.

    ``events`` must have the whole history of its entities, and only events that count.
    """
    aggregations = [*aggregations]
    aggregations += supporting_aggregations(view.source, aggregations).values()
    missing_names = {
        name
        for aggregation in filter(uses_previous, aggregations)
        for name in with_hidden_columns(aggregation, view.source.event_time).columns()
        if name.startswith(HIDDEN_PREFIX) and name not in events.column_names
    }
    if not missing_names:
        return events
    columns = PreviousColumns.from_view(view)
    for by in columns.groupings:
        names = [name for name in columns.values if hidden_column(name, by) in missing_names]
        needs_winners = not by and WINS_TIE_COLUMN in missing_names
        if not (names or needs_winners):
            continue
        chains = EventChains(view, events, by)
        rows = chains.previous_rows()
        for name, values in typed_columns(events, view.source, names).items():
            events = events.append_column(hidden_column(name, by), values_at(rows, values))
        if needs_winners:
            events = events.append_column(WINS_TIE_COLUMN, pa.array(chains.tie_winners()))
    return events


class EventChains:
    """Events in the order in which they became known, for each entity and value of ``by``.

    Events with equal times and sequence are *tied*: none of them is before another.
    """

    def __init__(self, view: FeatureView, events: pa.Table, by: Sequence[str]) -> None:
        source = view.source
        self._source, self._events = source, events
        self._value_names = PreviousColumns.from_view(view).values
        keys = [*event_keys(view, events), *typed_columns(events, source, by).values()]
        codes, _, _ = entity_codes(keys, [key[:0] for key in keys])
        available_at = to_micros_array(events.column(source.available_at))
        self._rows = argsort_selected(codes, available_at, codes >= 0)
        self._codes = codes[self._rows]
        self._is_same_chain = _equals_next(self._codes)
        self._is_tied = self._is_same_chain & _equals_next(available_at[self._rows])
        order_names = [
            name
            for name in (source.event_time, source.sequence)
            if name is not None and name != source.available_at
        ]
        self._sort_ties(order_names)
        self._is_tied = self._still_tied(order_names)
        self._sort_ties([name for name in self._value_names if name != source.event_time])

    def previous_rows(self) -> pa.Array:
        """Returns the row of each event's previous event, or null if it has none."""
        candidates = np.full(len(self._rows), -1)
        candidates[1:] = np.where(self._is_same_chain, self._latest_so_far()[:-1], -1)
        if self._is_tied.any():
            tie_starts = np.arange(len(candidates))
            tie_starts[1:][self._is_tied] = 0
            candidates = candidates[np.maximum.accumulate(tie_starts)]
        rows = np.full(self._events.num_rows, -1)
        rows[self._rows] = candidates
        return pa.array(rows, mask=rows < 0)

    def latest_rows(self) -> Ints:
        """Returns the row that is the previous event of each chain's next event."""
        is_last = np.ones(len(self._rows), dtype=bool)
        is_last[:-1] = ~self._is_same_chain
        return self._latest_so_far()[is_last]

    def tie_winners(self) -> Mask:
        """Returns a mask of the events that are not tied with one that has larger values."""
        is_winner = np.ones(self._events.num_rows, dtype=bool)
        if self._is_tied.any():
            is_new_value = ~self._still_tied(self._value_names)
            ends_tie = np.append(~self._is_tied[is_new_value], True)
            is_winner[self._rows] = ends_tie[np.append(0, np.cumsum(is_new_value))]
        return is_winner

    def _latest_so_far(self) -> Ints:
        """Returns, for each position, the row with the latest event time in its chain up to it."""
        source = self._source
        if source.event_time == source.available_at:
            return self._rows
        times = to_micros_array(self._events.column(source.event_time))[self._rows]
        if not (self._is_same_chain & (times[1:] < times[:-1])).any():
            return self._rows
        by_time = argsort_by_code_and_time(self._codes, times)  # stable, so arrival breaks ties
        ranks = np.empty_like(by_time)
        ranks[by_time] = np.arange(len(by_time))
        return self._rows[by_time[np.maximum.accumulate(ranks)]]

    def _sort_ties(self, names: Sequence[str]) -> None:
        if names and self._is_tied.any():
            sort_tied_runs(self._rows, self._is_tied, lambda rows: self._sort_keys(names, rows))

    def _still_tied(self, names: Sequence[str]) -> Mask:
        """Returns a mask of the tied neighbors that are also equal in these columns."""
        is_tied, pairs = self._is_tied.copy(), np.flatnonzero(self._is_tied)
        if names and len(pairs):
            for key in self._sort_keys(names, self._rows[np.concatenate([pairs, pairs + 1])]):
                is_tied[pairs] &= key[: len(pairs)] == key[len(pairs) :]
        return is_tied

    def _sort_keys(self, names: Sequence[str], rows: Ints) -> list[Ints | Mask]:
        """Returns keys for ``lexsort``, in which null is lowest, and then NaN."""
        keys: list[Ints | Mask] = []
        for column in reversed(typed_columns(self._events, self._source, names).values()):
            values = column.take(rows)
            keys.append(tie_break_keys(values))
            if values.null_count:
                keys.append(values.is_valid().to_numpy(zero_copy_only=False))
        return keys


def _equals_next(numbers: Ints) -> Mask:
    return np.asarray(numbers[:-1] == numbers[1:])
