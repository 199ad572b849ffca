"""The values of the events that an aggregation sees, with what the kernels derive from them."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cached_property

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.algebra.compiled import CompiledAggregation
from tondo.features.algebra.ranking import Quantile
from tondo.features.batch import picks
from tondo.features.batch.coarse_quantiles import is_rounding_coarse
from tondo.features.batch.history import EventHistory, VisibleEvents
from tondo.features.batch.order import sort_tied_runs
from tondo.features.batch.queries import Ints
from tondo.features.batch.ranking import distinct_ends, quantile
from tondo.features.batch.sums import AggregateResult, SumAggregator
from tondo.features.language.aggregations import Aggregation


class EventValues:
    """Non-null event values. ``signs`` is −1 for retractions.

    If the intervals' positions are not the spine's queries, ``queries`` has the query of each.
    """

    def __init__(
        self,
        visible_events: VisibleEvents,
        history: EventHistory,
        values: pa.Array,
        signs: Ints | None,
        groups: pa.Array | None = None,
        queries: Ints | None = None,
    ) -> None:
        self._queries = queries
        self.intervals = visible_events.intervals
        self.signs = signs
        self._visible_events = visible_events
        self._history = history
        self._values_by_row = values
        self._groups_by_row = groups

    @cached_property
    def column(self) -> pa.Array:
        """Each event's value, with −0.0 normalized to 0.0."""
        values = self._values_by_row.take(pa.array(self._visible_events.rows))
        return pc.add(values, 0.0) if pa.types.is_floating(values.type) else values

    @cached_property
    def sums(self) -> SumAggregator:
        """The accumulator for sums, means and variances."""
        return SumAggregator(self.intervals, self.column, self.signs)

    @property
    def entities(self) -> Ints:
        """Each event's entity code."""
        return self._history.codes[self._visible_events.events]

    @property
    def times(self) -> Ints:
        """Each event's event time (µs)."""
        return self._history.times[self._visible_events.events]

    @property
    def query_times(self) -> Ints:
        """Each query's own time (µs), which a service's lag does not shift."""
        times = self._history.questions.times + self._history.lag
        return times if self._queries is None else times[self._queries]

    def report_coarse_quantile(self, name: str) -> None:
        """Records that an aggregation's rounding hides most of the variation in these values."""
        self._history.coarse_quantiles.add(name)

    def in_order(self) -> EventValues:
        """Returns the events in the order of ``first`` and ``last``."""
        return EventValues(
            self._sorted_events, self._history, self._values_by_row, None, self._groups_by_row
        )

    def ends(self, kind: str, k: int | None, field: int | None = None) -> AggregateResult:
        """Returns the first or last value per query, or a list of ``k`` values.

        If the values are records, the result has only their ``field``.
        """
        visible_events, values = self._sorted_events, self._values_by_row
        values = values if field is None else values.field(field)
        if kind == "last" and k is None:
            return AggregateResult(picks.values_at(visible_events.latest_rows, values))
        events = picks.first_or_last_events(kind, k or 1, visible_events.intervals)
        rows = (
            np.where(events < 0, -1, visible_events.rows[events])
            if len(visible_events.rows)
            else events
        )
        if k is None:
            row = pa.array(rows[:, 0], mask=rows[:, 0] < 0)
            return AggregateResult(picks.values_at(row, values))
        return AggregateResult(picks.gather_lists(rows, values))

    @cached_property
    def _sorted_events(self) -> VisibleEvents:
        """The events in chronological order, with ties broken by value."""
        is_tied = self._history.ties(self._visible_events)
        if not is_tied.any():
            return self._visible_events
        if self._groups_by_row is not None:  # each group's events must stay together
            names = self._groups_by_row.take(self._visible_events.rows)
            is_tied &= np.asarray(pc.equal(names[1:], names[:-1]))
        order = np.arange(len(self._visible_events.rows))
        sort_tied_runs(order, is_tied, self._value_sort_keys)
        return self._visible_events.chosen(order)

    def _value_sort_keys(self, events: Ints) -> Sequence[Ints]:
        values = self._values_by_row.take(pa.array(self._visible_events.rows[events]))
        return (picks.tie_break_keys(values),)


def first_or_last_values(spec: Aggregation, values: EventValues) -> AggregateResult:
    """The kernel of ``first`` and ``last``."""
    if not spec.is_distinct:
        return values.ends(spec.kind, spec.k, spec.position)
    values = values.in_order()
    return distinct_ends(spec.kind, spec.k or 1, values.intervals, values.column, values.entities)


def checked_quantile(slot: CompiledAggregation, values: EventValues) -> AggregateResult:
    """The kernel of ``median`` and ``quantile``. It reports rounding that hides the variation."""
    assert isinstance(slot.inner, Quantile)
    if not slot.inner.is_exact and is_rounding_coarse(values.intervals, values.column):
        values.report_coarse_quantile(slot.name)
    return quantile(slot.inner, values.intervals, values.column, values.entities)
