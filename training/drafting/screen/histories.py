"""Screens the linked tables of which a prediction reads all earlier rows."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pyarrow.compute as pc

from tondo.features.durations import DAY
from tondo.training.drafting.prepare.time_parts import is_calendar_part
from tondo.training.drafting.profile.event_times import (
    indicator_columns,
    latest_flag_columns,
)
from tondo.training.drafting.profile.ids import value_columns
from tondo.training.drafting.profile.measures import as_numbers, correlation, take_rows
from tondo.training.drafting.screen.results import History
from tondo.training.drafting.screen.sampled_join import SampledJoin
from tondo.training.drafting.steps.running import JoinKeys
from tondo.training.drafting.tables import DraftColumn, Floats

_MAX_COLUMNS = 12
_PLANNED_TIME_PATTERN = re.compile(
    r"(^|_)(due|eta)(_|$)|expir|planned|sched|expect|estimat|promis|deadline|requir"
)
_MAX_EARLY_FRACTION, _STANDARD_ERRORS = 0.05, 3


def screen_events(join: SampledJoin, time: str, joins: Sequence[JoinKeys]) -> History:
    """Screens a table of events, and selects its most informative columns."""
    join, time = join.at_period_end(time, joins)
    table, screening, evidence = join.table, join.screening, join.screening.evidence
    events = join.prior_events(table.columns[time])
    join.require_prior_rows(events.count() > 0, time)
    if not join.main.time:
        join.reject_consequences(events.count() > 0)
    limit, label = (
        join.leak_threshold(is_earlier=bool(join.main.time)),
        evidence.outcome.column.name,
    )
    if (score := evidence.score(events.count())) > limit:
        screening.reject_table(table.name, f"its row count per key explains {score:.0%} of {label}")
    flags, scores = latest_flag_columns(table, join.keys.other_columns, time), {}
    for column in value_columns(table):
        is_date_part = is_calendar_part(column.name) or column.name in table.time_parts
        if (is_date_part and not column.is_kept) or not (arrays := as_numbers(column)):
            continue
        features = [*map(events.mean, arrays), take_rows(column, events.latest()).floats]
        score = max(map(evidence.score, features))
        reason = f"it alone explains {score:.0%} of {label}" if score > limit else ""
        if column.name in flags:
            reason = "it marks the newest row, which reveals that no later row exists"
        if not screening.is_leak(column, reason):
            scores[column.name] = screening.scores[screening.name(column)] = score
    best_names = sorted(scores, key=lambda name: -scores[name])[:_MAX_COLUMNS]
    values = [c for c in table.select(scores) if c.name in best_names or c.is_kept]
    for column in table.select(scores.keys() - {column.name for column in values}):
        screening.exclude(
            column, f"only the {_MAX_COLUMNS} most informative columns are aggregated"
        )
    return History(join.keys, table, time, values)


def screen_open_rows(join: SampledJoin, time: str) -> None:
    """Excludes the columns, such as a ticket's rating, that are written when an event ends.

    Such a column predicts the label even while its row is still open.
    """
    table, start = join.table, join.table.columns[time]
    for end in table.columns.values():
        delays = end.floats - start.floats if end.dtype == "time" else np.zeros(0)
        is_end = (delays > 0).any() and (
            delays <= -DAY
        ).sum() <= _MAX_EARLY_FRACTION * end.non_null_count
        if not is_end or _PLANNED_TIME_PATTERN.search(end.name):
            continue
        open_rows, flags = (
            OpenRows(join, start, end),
            indicator_columns(table, np.isnan(end.floats)),
        )
        for column in value_columns(table) if open_rows.counts.any() else ():
            arrays = [np.isnan(column.floats).astype(np.float64), *as_numbers(column)]
            if column.name in flags:
                join.screening.is_leak(
                    column, f"it reveals whether {end.name} is set, which can happen later"
                )
            elif any(map(open_rows.predict_label, arrays)):
                reason = f"it may be written at {end.name}, and predicts the label before that time"
                join.screening.is_leak(column, reason)


class OpenRows:
    """The linked rows that had started but not ended at each prediction time."""

    def __init__(self, join: SampledJoin, start: DraftColumn, end: DraftColumn) -> None:
        # A row without an end has not been written again, so it never counts as open.
        is_later = pc.greater(end.values, start.values).fill_null(False)
        ends = replace(end, values=pc.if_else(is_later, end.values, start.values))
        self._started, self._ended = join.prior_events(start), join.prior_events(ends)
        self._labels = join.screening.evidence.outcomes
        self.counts = self._started.count() - self._ended.count()

    def predict_label(self, values: Floats | None = None) -> bool:
        """Checks whether the mean of their ``values``, or else their number, predicts the label."""
        signal = self.counts
        if values is not None:
            sums = self._started.sum(values) - self._ended.sum(values)
            signal = (sums / np.where(self.counts, self.counts, np.nan)).round(6)
        noise = _STANDARD_ERRORS / np.sqrt(max(1, int((~np.isnan(signal)).sum())))
        return any(abs(correlation(signal, labels)) > noise for labels in self._labels.T)
