"""Generates the features of linked tables."""

from __future__ import annotations

import numpy as np

from tondo.training.drafting.features.views import (
    View,
    candidate_windows,
    default_window,
    render_age,
    render_value,
    render_window,
)
from tondo.training.drafting.profile.measures import (
    category_values,
    count_groups,
    is_numeric,
    is_unique,
    key_codes,
)
from tondo.training.drafting.profile.periods import aligned_period
from tondo.training.drafting.screen.results import History, Lookup
from tondo.training.drafting.source_text import render_column, to_literal
from tondo.training.drafting.target.main_table import MainTable


def lookup_view(lookup: Lookup) -> View:
    """Returns the view with an entity's latest attributes."""
    table, keys = lookup.table, lookup.join.other_columns
    has_versions = bool(lookup.time) and not is_unique(table, keys)
    is_valid = [_render_validity(lookup)] if lookup.end else []
    features = []
    for column in lookup.values:
        value, name = render_value(column), column.name + "_length" * column.is_list
        # last() alone would skip a null, and return the value of an older version.
        is_set = (
            [f"f.last({value}.is_not_null())"] if has_versions and column.values.null_count else []
        )
        latest = f"f.last({value})"
        if conditions := " & ".join([*is_valid, *is_set]):
            latest = f"f.when({conditions}).then({latest}).otherwise(None)"
        features.append(
            (f"days_since_{name}", render_age(latest)) if column.dtype == "time" else (name, latest)
        )
    features = features or [("is_listed", f"f.last({render_column(keys[0])}.is_not_null())")]
    return View(lookup.join, table, lookup.time, features, lookup.values, is_history=False)


def _render_validity(lookup: Lookup) -> str:
    """Returns the condition that the latest version has not expired."""
    starts, ends = lookup.table.select([lookup.time, lookup.end])
    # A date is the version's last day, unless the next version starts on it.
    is_inclusive = (
        aligned_period(ends, lookup.table.zone) and not np.isin(ends.times, starts.times).any()
    )
    end, now = (
        render_column(ends.name),
        "f.query_time() - f.days(1)" if is_inclusive else "f.query_time()",
    )
    return f"(f.last({end}.is_null()) | ({now} < f.last({end})))"


def history_view(history: History, main: MainTable) -> View:
    """Returns the view that aggregates a linked table's earlier events."""
    table, times = history.table, history.table.columns[history.time]
    keys, windows = history.join.other_columns, []
    if main.time:
        default = default_window(times, count_groups(key_codes(table, keys)))
        windows = [*map(render_window, dict.fromkeys([default, *candidate_windows(times)[:3]]))]
    features = [(f"count{suffix}", f"f.count(){over}") for suffix, over in windows]
    # For an entity with several rows, a count of all time would mostly show how late a row is.
    if not windows or is_unique(main.table, history.join.columns):
        features.append(("count", "f.count()"))
    if windows:
        features.append(
            (f"days_since_last_{times.name}", render_age(f"f.last({render_column(times.name)})"))
        )
    suffix, over = windows[0] if windows else ("", "")
    is_ordered = is_unique(table, [*keys, history.time])
    for column in history.values:
        name, value = column.name, render_column(column.name)
        for text in category_values(column):
            condition = f"{value} == {to_literal(text)}"
            features.append((f"{name}_{text}_count{suffix}", f"f.count().where({condition}){over}"))
            features.append((f"{name}_{text}_share", f"f.mean({condition})"))
        if column.dtype != "str":
            features += {
                f"{name}_mean{suffix}": f"f.mean({value}){over}",
                f"{name}_mean": f"f.mean({value})",
            }.items()
        if is_numeric(column):
            features.append((f"{name}_sum{suffix}", f"f.sum({value}){over}"))
        if is_ordered:  # of rows with the same time, none is the last
            features.append((f"{name}_last", f"f.last({value})"))
    return View(history.join, table, history.time, features, history.values)
