"""The oracle's rules for shifted windows and windows of events."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Any

from tests.support.features.oracle_previous import compile_event
from tondo.features import col
from tondo.features.definitions.plan import ViewPlan
from tondo.features.language.aggregations import Aggregation
from tondo.features.values.windows import resolve_hop

Row = Mapping[str, Any]


def in_time_window(plan: ViewPlan, spec: Aggregation, events: list[Row], q: int) -> list[Row]:
    """The events whose hop is in the aggregation's time window."""
    assert spec.window is not None
    hop, time = resolve_hop(spec.window, plan.view.hop), plan.view.source.event_time
    end = q - (spec.ending or 0)
    events = [row for row in events if row[time] // hop >= (end - spec.window) // hop]
    return [row for row in events if spec.ending is None or row[time] // hop < end // hop]


def newest_events(
    plan: ViewPlan,
    spec: Aggregation,
    events: list[Row],
    take: Callable[[ViewPlan, Aggregation, list[Row]], list[tuple[Row, Any]]],
    order: Callable[[ViewPlan, Row, Any], Any],
    failed: object,
) -> list[Row]:
    """The events in a window of events, newest first, given the oracle's other rules."""

    def sort_key(row: Row) -> Any:
        times, inputs = order(plan, row, 0)[:3], take(plan, spec, [row])
        if not inputs:
            return times, 0
        value, group = inputs[0][1], None
        if value is failed:
            return times, 3
        if spec.group is not None:
            expr = col(spec.group) if isinstance(spec.group, str) else spec.group
            group = compile_event(expr, plan.view.source.view_columns)(row, 0)
        return (times, 1, group) if value is None else (times, 2, order(plan, row, value), group)

    only_where = replace(Aggregation("count"), condition=spec.condition)
    passing = [row for row, _ in take(plan, only_where, events)]
    return sorted(passing, key=sort_key, reverse=True)[: spec.event_count]
