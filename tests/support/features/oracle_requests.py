"""The oracle's rule for ``including_request()``: append the request unless it is there already."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from tests.support.features.oracle_previous import link_event
from tests.support.features.oracle_windows import in_time_window
from tondo.features.definitions.plan import ViewPlan
from tondo.features.definitions.request_events import own_columns
from tondo.features.language.aggregations import Aggregation

Row = Mapping[str, Any]
IS_REQUEST = "is request"


def with_request(
    plan: ViewPlan,
    spec: Aggregation,
    events: list[Row],
    key: Sequence[Any],
    request: Row,
    q: int,
    lag: int = 0,
    delay: int = 0,
) -> list[Row]:
    """The events that count at q, and the request (at q + lag) if the aggregation includes it."""
    if not spec.includes_request:
        return events
    source = plan.view.source
    times = (source.event_time, source.available_at)
    request_event = {name: request.get(name) for name in source.columns}
    request_event |= zip(plan.view.entity.keys, key, strict=True)
    candidates = events if spec.window is None else in_time_window(plan, spec, events, q)
    names: Sequence[str] = source.id_columns
    if not names or any(request_event[name] is None for name in names):
        candidates = [row for row in candidates if max(row[times[0]], row[times[1]] + delay) == q]
        including = [each for each in plan.view.aggregations.values() if each.includes_request]
        names = [name for name in own_columns(*including) if name in request and name not in times]
    if any(
        all(repr(row[name]) == repr(request_event[name]) for name in names) for row in candidates
    ):
        return events
    q += lag
    request_event |= {IS_REQUEST: True, source.event_time: q, source.available_at: q + 1}
    return [*events, {**link_event(plan.view, request_event, events), source.available_at: q}]
