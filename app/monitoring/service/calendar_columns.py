"""Finds calendar features to exclude from drift checks on short windows.

For example, all requests within one hour share a weekday, which would be mistaken for drift.
"""

from __future__ import annotations

import math

from tondo.features.definitions.plan import RequestPlan, ServicePlan
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.language.expressions import Call, uses_query_time, walk

_CYCLE_LENGTHS = {
    "second": MINUTE,
    "minute": HOUR,
    "hour": DAY,
    "weekday": 7 * DAY,
    "day": 31 * DAY,
    "month": 365 * DAY,
    "year": math.inf,
}
"""The cycle length (µs) of each date and time component."""
_MIN_CYCLES = 4
"""The minimum number of cycles in a window. With fewer, a partial cycle looks like drift."""


def calendar_columns(plan: ServicePlan, period: int) -> list[str]:
    """Returns the calendar features whose cycle is too long for a window of ``period`` µs."""
    cycles = {request.view.name: _cycle_lengths(request) for request in plan.requests}
    return [
        output.column
        for output in plan.outputs
        if period < _MIN_CYCLES * cycles.get(output.view, {}).get(f"@{output.feature}", 0)
    ]


def _cycle_lengths(request: RequestPlan) -> dict[str, float]:
    """Returns the cycle length (µs) of a view's calendar features, keyed by ``@feature``."""
    cycles: dict[str, float] = {}
    for name, expr in request.derived:
        inputs = expr.names()
        fields = [input_name for input_name in inputs if input_name not in cycles]
        if any(request.schema.get(input_name) != "time" for input_name in fields):
            continue
        lengths = [
            _CYCLE_LENGTHS[node.op]
            for node in walk(expr)
            if isinstance(node, Call) and node.op in _CYCLE_LENGTHS
            # The month or year of a field, such as a date of birth, does not follow the clock.
            if uses_query_time(node) or _CYCLE_LENGTHS[node.op] <= _CYCLE_LENGTHS["weekday"]
        ]
        lengths += [cycles[input_name] for input_name in inputs if input_name in cycles]
        if lengths and not (fields and uses_query_time(expr)):
            cycles[f"@{name}"] = max(lengths)
    return cycles
