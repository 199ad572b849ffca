"""Generates a label from events, and features of recency, frequency and spending."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.features.durations import DAY, HOUR, MINUTE, duration
from tondo.training.drafting.events.columns import EventColumns
from tondo.training.drafting.events.conditions import Condition
from tondo.training.drafting.events.label import EventLabel
from tondo.training.drafting.features.views import FeatureEntry, View, render_age
from tondo.training.drafting.profile.measures import is_unique
from tondo.training.drafting.source_text import (
    render_column,
    render_duration,
    to_feature_name,
    to_literal,
)
from tondo.training.drafting.steps.running import JoinKeys

_WINDOWS = (10 * MINUTE, HOUR, 6 * HOUR, DAY, 7 * DAY, 30 * DAY, 90 * DAY, 365 * DAY)


SHARED_NAMES = ("is_counted", "event_time", "event_day", "tenure", "amount")
"""The variables that the features use."""


def event_view(label: EventLabel, columns: EventColumns) -> View:
    """Returns the view of the entity's earlier events."""
    windows = {duration(each): f".over({render_duration(each)})" for each in _choose_windows(label)}
    features = [*_activity_features(label, windows), *_column_features(label, columns, windows)]
    reads = label.table.select(columns.names)
    return View(JoinKeys(label.key, label.key), label.table, label.time, features, reads)


def shared_expressions(label: EventLabel, columns: EventColumns) -> str:
    """Returns the definitions of ``SHARED_NAMES``."""
    zone, horizon = label.table.local_zone, render_duration(label.options.horizon)
    in_zone = f'.in_zone("{zone}")' if zone not in ("", "UTC") else ""
    lines = [
        f"event_time = {render_column(label.time)}",
        f'event_day = event_time{in_zone}.truncate("day")',
        f"tenure = f.query_time() - f.first(event_time) + {horizon}  # padded for newcomers",
    ]
    if columns.amount:
        lines.append(f"amount = {' * '.join(map(render_column, columns.amount))}")
    if label.filters:
        lines.append(f"is_counted = {_render_conditions(label.filters)}")
    return "\n".join(lines)


def render_label(label: EventLabel, source: str, entity: str, *, has_lines: bool) -> str:
    """Returns the label's definition. ``has_lines`` is true if each row stands for several."""
    horizon, where = label.options.horizon, _where(label)
    value = {
        "event": f"f.count(){where} > 0",
        "churn": f"f.count(){where} == 0",
        "count": f"{_count(label)}{where}",
        "sum": f"f.sum(amount){where}",
    }[label.options.kind]
    within = f'"{label.months(horizon)}mo"' if label.months(horizon) else render_duration(horizon)
    lines = [f"{source},", f"{value},", f"within={within},", f"on={entity},"]
    lines += [f"zone={to_literal(label.zone)},"] if label.zone else []
    lines += (
        ['closed="right",  # the lines of an event are not its own outcome'] if has_lines else []
    )
    body = "".join(f"    {line}\n" for line in lines)
    return f"# The model predicts this label.\n{label.name} = f.Label(\n{body})"


def _where(label: EventLabel) -> str:
    return ".where(is_counted)" if label.filters else ""


def _count(label: EventLabel) -> str:
    return f"f.distinct({render_column(label.basket)})" if label.basket else "f.count()"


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


def _activity_features(label: EventLabel, windows: dict[str, str]) -> Iterator[FeatureEntry]:
    where, longest = _where(label), [*windows][-1]
    yield "days_since_last", render_age(f"f.last(event_time){where}")
    for length, over in windows.items():
        yield f"count_{length}", f"{_count(label)}{where}{over}"
    yield f"active_days_{longest}", f"f.distinct(event_day){where}{windows[longest]}"
    yield "active_days", f"f.distinct(event_day){where}"
    yield "days_since_first", render_age("f.first(event_time)")
    # Totals over all history grow with the calendar, whereas this rate stays comparable.
    yield "active_day_share", f"f.distinct(event_day){where} / (tenure / f.days(1))"
    if label.conditions:
        yield "days_since_any_row", render_age("f.last(event_time)")
        for length, over in windows.items():
            yield f"rows_{length}", f"f.count(){over}"
    elif label.basket:
        yield f"rows_{longest}", f"f.count(){windows[longest]}"
    if refunds := label.refunds:
        is_refund = f"{render_column(refunds.column)} < 0"
        yield f"refunds_{longest}", f"f.count().where({is_refund}){windows[longest]}"


def _column_features(
    label: EventLabel, columns: EventColumns, windows: dict[str, str]
) -> Iterator[FeatureEntry]:
    longest, over_longest = [*windows.items()][-1]
    if columns.amount:
        name = "amount" if columns.amount[1:] else to_feature_name(columns.amount[0])
        for length, over in windows.items():
            yield f"{name}_sum_{length}", f"f.sum(amount){_where(label)}{over}.fill_null(0)"
        yield f"{name}_per_active_day", f"f.sum(amount){_where(label)} / f.distinct(event_day)"
    for name in columns.numbers:
        yield f"{name}_mean_{longest}", f"f.mean({render_column(name)}){over_longest}"
    for name, values in columns.categories.items():
        for value in values:
            condition = f"{render_column(name)} == {to_literal(value)}"
            yield f"{name}_{value}_share_{longest}", f"f.mean({condition}){over_longest}"
        if not values:
            yield (
                f"{name}_distinct_{longest}",
                f"f.distinct({render_column(name)}){over_longest}",
            )
        elif is_unique(label.table, [*label.key, label.time]):  # otherwise none is the last
            yield f"{name}_last", f"f.last({render_column(name)})"
    for name in columns.attributes:
        yield name, f"f.last({render_column(name)})"


def _render_conditions(conditions: Sequence[Condition]) -> str:
    if len(conditions) == 1:
        return conditions[0].code
    return "(\n    " + "\n    & ".join(f"({each.code})" for each in conditions) + "\n)"
