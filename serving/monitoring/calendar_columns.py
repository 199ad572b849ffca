"""Finds calendar features to exclude from drift checks on short windows.

For example, all requests within one hour share a weekday, which would be mistaken for drift.
"""

from __future__ import annotations

import math

from tondo.features.definitions.plan import RequestPlan, ServicePlan
from tondo.features.durations import DAY
from tondo.features.language.expressions import Call, uses_query_time, walk
from tondo.features.language.functions.registry import FUNCTIONS
from tondo.features.language.time_formats import TimeFormatter

_PERIOD_DAYS = {"week": 7, "month": 31, "quarter": 92, "year": 365}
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


def _cycle_length(call: Call) -> float:
    """Returns the µs after which a calendar function's values repeat, or 0 for other functions."""
    if call.op == "strftime":
        return TimeFormatter(str(call.params[0])).cycle
    if call.op == "truncate":  # as in the time since midnight
        (period,) = call.params
        return period if isinstance(period, int) else _PERIOD_DAYS[str(period)] * DAY
    part = FUNCTIONS[call.op].calendar
    return 0 if part is None else part.cycle or math.inf


def _cycle_lengths(request: RequestPlan) -> dict[str, float]:
    """Returns the cycle length (µs) of a view's calendar features, keyed by ``@feature``."""
    cycles: dict[str, float] = {}
    for name, expr in request.derived:
        inputs = expr.names()
        fields = [input_name for input_name in inputs if input_name not in cycles]
        if any(request.schema.get(input_name) != "time" for input_name in fields):
            continue
        lengths = [
            length
            for node in walk(expr)
            if isinstance(node, Call) and (length := _cycle_length(node))
            # The month or year of a field, such as a date of birth, does not follow the clock.
            if uses_query_time(node) or length <= 7 * DAY
        ]
        lengths += [cycles[input_name] for input_name in inputs if input_name in cycles]
        if lengths and not (fields and uses_query_time(expr)):
            cycles[f"@{name}"] = max(lengths)
    return cycles
