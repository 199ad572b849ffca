"""Generates a label from events, and features of recency, frequency and spending."""

from __future__ import annotations

import operator
from collections.abc import Iterator
from functools import reduce

import tondo.features as f
from tondo.features.definitions.views import Feature
from tondo.features.durations import DAY, HOUR, MINUTE, Duration, duration
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr
from tondo.training.drafting.events.columns import EventColumns
from tondo.training.drafting.events.label import EventLabel
from tondo.training.drafting.feature_names import (
    to_feature_name,
)
from tondo.training.drafting.features.views import FeatureEntry, View, age_in_days
from tondo.training.drafting.profile.measures import is_unique
from tondo.training.drafting.steps.running import JoinKeys
from tondo.training.writing.project_code import Statement

_WINDOWS = (10 * MINUTE, HOUR, 6 * HOUR, DAY, 7 * DAY, 30 * DAY, 90 * DAY, 365 * DAY)


SHARED_NAMES = ("is_counted", "event_time", "event_day", "tenure", "amount")
"""The variables that the features use."""


class EventFeatures:
    """The expressions for a label's events.

    Attributes:
        shared: The values of ``SHARED_NAMES`` that apply to these events.
        is_counted: The condition for an event to count, or None if all do.
    """

    def __init__(self, label: EventLabel, columns: EventColumns) -> None:
        self._label, self._columns, zone = label, columns, label.table.local_zone
        self._windows = {duration(each): Duration(each) for each in _choose_windows(label)}
        self._time = time = f.col(label.time)
        self._day = (time if zone in ("", "UTC") else time.in_zone(zone)).truncate("day")
        self._tenure = f.query_time() - f.first(time) + Duration(label.options.horizon)
        self.shared = [
            Statement(time, "event_time"),
            Statement(self._day, "event_day"),
            Statement(self._tenure, "tenure", remark="padded for newcomers"),
        ]
        self.is_counted: Expr | None = None
        if columns.amount:
            self._amount: Expr = reduce(operator.mul, map(f.col, columns.amount))
            self.shared.append(Statement(self._amount, "amount"))
        if label.filters:
            self.is_counted = reduce(operator.and_, (each.expression for each in label.filters))
            self.shared.append(Statement(self.is_counted, "is_counted"))

    def view(self) -> View:
        """Returns the view of the entity's earlier events."""
        label, features = self._label, [*self._activity_features(), *self._column_features()]
        reads = label.table.select(self._columns.names)
        return View(JoinKeys(label.key, label.key), label.table, label.time, features, reads)

    def outcome(self) -> Feature:
        """Returns what the label computes from the events within its horizon."""
        kind, count = self._label.options.kind, self._counted(f.count())
        if kind in ("event", "churn"):
            return count > 0 if kind == "event" else count == 0
        return self._count() if kind == "count" else self._counted(f.sum(self._amount))

    def _counted(self, aggregation: Aggregation) -> Aggregation:
        return aggregation if self.is_counted is None else aggregation.where(self.is_counted)

    def _count(self) -> Aggregation:
        basket = self._label.basket
        return self._counted(f.distinct(f.col(basket)) if basket else f.count())

    def _activity_features(self) -> Iterator[FeatureEntry]:
        label, (longest, longest_window) = self._label, [*self._windows.items()][-1]
        active_days = self._counted(f.distinct(self._day))
        yield "days_since_last", age_in_days(self._counted(f.last(self._time)))
        for length, window in self._windows.items():
            yield f"count_{length}", self._count().over(window)
        yield f"active_days_{longest}", active_days.over(longest_window)
        yield "active_days", active_days
        yield "days_since_first", age_in_days(f.first(self._time))
        # Totals over all history grow with the calendar, whereas this rate stays comparable.
        yield "active_day_share", active_days / (self._tenure / f.days(1))
        if label.conditions:
            yield "days_since_any_row", age_in_days(f.last(self._time))
            for length, window in self._windows.items():
                yield f"rows_{length}", f.count().over(window)
        elif label.basket:
            yield f"rows_{longest}", f.count().over(longest_window)
        if refunds := label.refunds:
            is_refund = f.col(refunds.column) < 0
            yield f"refunds_{longest}", f.count().where(is_refund).over(longest_window)

    def _column_features(self) -> Iterator[FeatureEntry]:
        label, columns = self._label, self._columns
        longest, longest_window = [*self._windows.items()][-1]
        if columns.amount:
            name = "amount" if columns.amount[1:] else to_feature_name(columns.amount[0])
            total = self._counted(f.sum(self._amount))
            for length, window in self._windows.items():
                yield f"{name}_sum_{length}", total.over(window).fill_null(0)
            yield f"{name}_per_active_day", total / f.distinct(self._day)
        for name in columns.numbers:
            yield f"{name}_mean_{longest}", f.mean(f.col(name)).over(longest_window)
        for name, values in columns.categories.items():
            for value in values:
                share = f.mean(f.col(name) == value)
                yield f"{name}_{value}_share_{longest}", share.over(longest_window)
            if not values:
                yield f"{name}_distinct_{longest}", f.distinct(f.col(name)).over(longest_window)
            elif is_unique(label.table, [*label.key, label.time]):  # otherwise none is the last
                yield f"{name}_last", f.last(f.col(name))
        for name in columns.attributes:
            yield name, f.last(f.col(name))


def _choose_windows(label: EventLabel) -> list[int]:
    """Returns up to four feature windows around the horizon, shortest first.

    A window that is long for the history is still filling up during most of the training period.
    """
    horizon, (start, end) = label.options.horizon, label.history
    if unit := label.months(1) * 31 * DAY:
        return [count * unit for count in (1, 3, 6)]
    shortest = max(horizon // 10, DAY if label.period or horizon >= 7 * DAY else 0)
    windows = [window for window in _WINDOWS if shortest <= window <= (end - start) // 4]
    if not any(horizon / 1.5 < window < horizon * 1.5 for window in windows):
        windows.append(horizon)
    return sorted(windows)[:4]
