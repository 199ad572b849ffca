"""Detects values, such as ratings, that may not be set until a linked event completes."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np
import pyarrow.compute as pc

from tondo.app.starter.service.draft.event_times import null_indicator_columns
from tondo.app.starter.service.draft.measures import correlation, to_floats
from tondo.app.starter.service.draft.preparing import category_values
from tondo.app.starter.service.draft.prior_events import PriorEvents
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.features.durations import DAY
from tondo.training.package.arrays import Floats

_PLANNED_TIME_PATTERN = re.compile(
    r"(^|_)(due|eta)(_|$)|expir|planned|sched|expect|estimat|promis|deadline"
)
_MAX_EARLY_FRACTION, _STANDARD_ERRORS = 0.05, 3


def completion_time_columns(table: Table, time: str) -> list[str]:
    """Returns the time columns, such as closed_at, that may mark a later row update."""
    starts, names = to_floats(table.columns[time]), []
    for name, column in table.columns.items():
        if column.dtype == "time" and not _PLANNED_TIME_PATTERN.search(name):
            delays = to_floats(column) - starts
            if (delays > 0).any() and (
                delays <= -DAY
            ).sum() <= _MAX_EARLY_FRACTION * column.non_null_count:
                names.append(name)
    return names


class InProgressRows:
    """The linked rows that had started but not ended at each prediction time.

    ``keys`` and ``query_times`` (µs) identify the predictions. ``period`` contains the names of the
    start and end columns.
    """

    def __init__(
        self,
        keys: Sequence[DraftColumn],
        query_times: Floats,
        table: Table,
        event_keys: Sequence[DraftColumn],
        period: tuple[str, str],
    ) -> None:
        start, end = (table.columns[name] for name in period)
        # A row without an end has not been written again, so it never counts as open.
        is_later = pc.greater(end.values, start.values).fill_null(False)
        ends = replace(end, values=pc.if_else(is_later, end.values, start.values))
        self._started_events = PriorEvents(keys, query_times + 1, event_keys, start)
        self._ended_events = PriorEvents(keys, query_times + 1, event_keys, ends)
        self._counts = self._started_events.count() - self._ended_events.count()
        self._end, self._null_indicators = end.name, null_indicator_columns(table, end)

    def leak_reason(self, column: DraftColumn, outcomes: Floats) -> str:
        """Returns the reason why a column may leak future data, or ""."""
        is_open = self._counts > 0
        if not is_open.any():
            return ""
        if column.name in self._null_indicators:
            return f"it reveals whether {self._end} is set, which can happen after the prediction"
        noise_threshold = _STANDARD_ERRORS / np.sqrt(is_open.sum())
        for values in _numeric_encodings(column):
            sums = _prior_sums(self._started_events, values) - _prior_sums(
                self._ended_events, values
            )
            means = (sums[is_open] / self._counts[is_open]).round(6)
            if any(
                abs(correlation(means, outcome)) > noise_threshold
                for outcome in outcomes[is_open].T
            ):
                return (
                    f"it may be written at {self._end}, and it predicts the outcome in rows whose "
                    f"{self._end} was still in the future"
                )
        return ""


def _numeric_encodings(column: DraftColumn) -> Iterator[Floats]:
    """Yields numeric encodings of a column: missingness, categories, rank and extremeness."""
    values = to_floats(column)
    is_missing = np.isnan(values)
    yield is_missing.astype(np.float64)
    for text in category_values(column):
        yield np.asarray(pc.equal(column.values, text).fill_null(False), np.float64)
    if column.dtype != "str" and not is_missing.all():
        sorted_values = np.sort(values[~is_missing])
        ranks = np.where(
            is_missing, 0, np.searchsorted(sorted_values, values) / len(sorted_values) - 0.5
        )
        yield from (ranks, np.abs(ranks))


def _prior_sums(prior_events: PriorEvents, values: Floats) -> Floats:
    return np.asarray(np.nan_to_num(prior_events.mean(values)) * prior_events.count())
