"""Generates the features of linked tables."""

from __future__ import annotations

import operator
from functools import reduce

import numpy as np

import tondo.features as f
from tondo.features.definitions.views import Feature
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr
from tondo.training.drafting.features.views import (
    FeatureEntry,
    View,
    age_in_days,
    candidate_windows,
    column_value,
    default_window,
    window_suffix,
)
from tondo.training.drafting.profile.measures import (
    category_values,
    count_keys,
    is_numeric,
    is_unique,
)
from tondo.training.drafting.profile.periods import aligned_period
from tondo.training.drafting.screen.results import History, Lookup
from tondo.training.drafting.target.main_table import MainTable


def lookup_view(lookup: Lookup) -> View:
    """Returns the view with an entity's latest attributes."""
    table, keys = lookup.table, lookup.join.other_columns
    has_versions = bool(lookup.time) and not is_unique(table, keys)
    is_valid = [_validity(lookup)] if lookup.end else []
    features: list[FeatureEntry] = []
    for column in lookup.values:
        value, name = column_value(column), column.name + "_length" * column.is_list
        # last() alone would skip a null, and return the value of an older version.
        is_set = [f.last(value.is_not_null())] if has_versions and column.values.null_count else []
        latest: Feature = f.last(value)
        if conditions := [*is_valid, *is_set]:
            latest = f.when(reduce(operator.and_, conditions)).then(latest).otherwise(None)
        if column.dtype == "time":
            name, latest = f"days_since_{name}", age_in_days(latest)
        features.append((name, latest))
    features = features or [("is_listed", f.last(f.col(keys[0]).is_not_null()))]
    return View(lookup.join, table, lookup.time, features, lookup.values, is_history=False)


def _validity(lookup: Lookup) -> Expr:
    """Returns the condition that the latest version has not expired."""
    starts, ends = lookup.table.select([lookup.time, lookup.end])
    # A date is the version's last day, unless the next version starts on it.
    is_inclusive = (
        aligned_period(ends, lookup.table.zone) and not np.isin(ends.times, starts.times).any()
    )
    end, now = f.col(ends.name), f.query_time() - f.days(1) if is_inclusive else f.query_time()
    return f.last(end.is_null()) | (now < f.last(end))


def history_view(history: History, main: MainTable) -> View:
    """Returns the view that aggregates a linked table's earlier events."""
    table, times = history.table, history.table.columns[history.time]
    keys, windows = history.join.other_columns, []
    if main.time:
        default = default_window(times, count_keys(table, keys))
        windows = [*dict.fromkeys([default, *candidate_windows(times)[:3]])]
    features: list[FeatureEntry] = [
        (f"count{window_suffix(window)}", f.count().over(window)) for window in windows
    ]
    # For an entity with several rows, a count of all time would mostly show how late a row is.
    if not windows or is_unique(main.table, history.join.columns):
        features.append(("count", f.count()))
    if windows:
        features.append((f"days_since_last_{times.name}", age_in_days(f.last(f.col(times.name)))))

    def recent(name: str, aggregation: Aggregation) -> FeatureEntry:
        if not windows:
            return name, aggregation
        return name + window_suffix(windows[0]), aggregation.over(windows[0])

    is_ordered = is_unique(table, [*keys, history.time])
    for column in history.values:
        name, value = column.name, f.col(column.name)
        for text in category_values(column):
            features.append(recent(f"{name}_{text}_count", f.count().where(value == text)))
            features.append((f"{name}_{text}_share", f.mean(value == text)))
        if column.dtype != "str":
            features += [recent(f"{name}_mean", f.mean(value))] if windows else []
            features.append((f"{name}_mean", f.mean(value)))
        if is_numeric(column):
            features.append(recent(f"{name}_sum", f.sum(value)))
        if is_ordered:  # of rows with the same time, none is the last
            features.append((f"{name}_last", f.last(value)))
    return View(history.join, table, history.time, features, history.values)
