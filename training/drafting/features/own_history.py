"""Generates features from an entity's earlier rows in the main table, including their labels."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

import tondo.features as f
from tondo.features.durations import DAY, Duration
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Expr
from tondo.features.values.windows import default_hop
from tondo.training.drafting.features.views import (
    FeatureEntry,
    View,
    age_in_days,
    default_window,
    window_suffix,
)
from tondo.training.drafting.profile.measures import (
    category_values,
    correlation,
    count_keys,
    has_last_row,
    is_unique,
    key_codes,
    take_rows,
)
from tondo.training.drafting.profile.periods import round_up_duration, time_span
from tondo.training.drafting.profile.prior_events import PriorEvents
from tondo.training.drafting.steps.running import JoinKeys
from tondo.training.drafting.tables import DraftColumn
from tondo.training.drafting.target.main_table import MainTable
from tondo.training.drafting.target.outcomes import Outcome

_MAX_KEYS, _MAX_QUANTITIES = 3, 3
_MIN_ENTITIES, _MIN_LABEL_SCORE = 20, 0.05
_MAX_WINDOW = 3_650 * DAY
_RECENT_ROWS, _MAX_TOTALED_ROWS = 3, 300


def choose_history_keys(
    main: MainTable,
    columns: Sequence[DraftColumn],
    named_key: tuple[str, ...],
    *,
    reads_labels: bool,
) -> list[tuple[str, ...]]:
    """Returns the keys whose earlier rows become features."""
    table, names = main.table, {column.name for column in columns}
    keys = [
        key
        for key in main.recurring_keys()
        # The lines of an order have no earlier rows.
        if key[-1] in names and count_keys(table, [*key, main.time]) > 1.1 * count_keys(table, key)
    ]
    # A name, such as a country's, is a key too if its earlier labels say something.
    keys += [
        (column.name,)
        for column in columns
        if reads_labels and column.dtype == "str" and column.name not in main.ids
        if column.distinct_count >= _MIN_ENTITIES
        and _label_history_score(main, column) > _MIN_LABEL_SCORE
    ]
    named_keys = [named_key] if named_key and not is_unique(table, named_key) else []
    return [*dict.fromkeys([*keys[:_MAX_KEYS], *named_keys])]


def _label_history_score(main: MainTable, key: DraftColumn) -> float:
    times, labels = main.table.columns[main.time], main.outcome.numbers()[:, 0]
    return correlation(PriorEvents([key], times.floats, [key], times).mean(labels), labels) ** 2


def own_history_view(
    main: MainTable, key: tuple[str, ...], quantities: Sequence[DraftColumn], delay: int | None
) -> View:
    """Returns a view of the entity's earlier rows. With a ``delay`` (µs), it reads their labels."""
    table, times = main.table, main.table.columns[main.time]
    window = default_window(times, count_keys(table, key))
    suffix, reads = window_suffix(window), [*quantities[:_MAX_QUANTITIES]]
    features: list[FeatureEntry] = [
        (f"count{suffix}", f.count().over(window)),
        ("days_since_last", age_in_days(f.last(f.col(main.time)))),
        *((f"{c.name}_mean{suffix}", f.mean(f.col(c.name)).over(window)) for c in reads),
    ]
    if delay is not None:
        features += _label_features(main, key, window, delay)
        reads.append(main.outcome.column)
    return View(JoinKeys(key, key), table, main.time, features, reads)


def label_expressions(outcome: Outcome) -> dict[str, Expr]:
    """Returns the label as numbers or conditions that can be averaged, by name."""
    name, value = outcome.column.name, f.col(outcome.column.name)
    if outcome.column.dtype != "str":
        return {name: value}
    if outcome.happened is not None:
        return {name: value == outcome.happened}
    return {f"{name}_{text}": value == text for text in category_values(outcome.column)}


def _label_features(
    main: MainTable, key: tuple[str, ...], window: int, delay: int
) -> Iterator[FeatureEntry]:
    table, times, label = main.table, main.table.columns[main.time], main.outcome.column.name

    def over(aggregation: Aggregation, length: int) -> Aggregation:
        hop = default_hop(length)
        ending = Duration(-(-delay // hop) * hop) if delay else None
        return aggregation.over(Duration(length), ending=ending)

    def ever(aggregation: Aggregation) -> Aggregation:
        if not delay:  # only a window can end earlier
            return aggregation
        return over(aggregation, min(_MAX_WINDOW, round_up_duration(time_span(times))))

    codes = key_codes(table, key)
    # The totals of an entity that is always there, such as a country, only tell the date.
    has_totals = np.median(np.bincount(codes + 1)[codes[codes >= 0] + 1]) <= _MAX_TOTALED_ROWS
    if has_totals:
        yield f"{label}_known_count", ever(f.count().where(f.col(label).is_not_null()))
    if has_last_row(table, key, main.time):
        yield f"{label}_last", ever(f.last(f.col(label)))
    events = PriorEvents(table.select(key), times.floats, table.select(key), times)
    gaps = times.floats - take_rows(times, events.latest()).floats
    half_life = (
        round_up_duration(_RECENT_ROWS * np.median(gaps[gaps > 0])) if (gaps > 0).any() else 0
    )
    for name, value in label_expressions(main.outcome).items():
        if has_totals:
            yield f"{name}_mean", ever(f.mean(value))
        yield f"{name}_mean{window_suffix(window)}", over(f.mean(value), window)
        if half_life and not delay:
            yield f"{name}_recent_mean", f.decayed_mean(value, half_life=Duration(half_life))
