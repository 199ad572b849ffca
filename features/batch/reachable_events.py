"""Finds the events that can affect a spine, so that no Python function is called for the others."""

from __future__ import annotations

import numpy as np

from tondo.features.batch.queries import Ints, Mask
from tondo.features.definitions.plan import ViewPlan
from tondo.features.language.python_calls import calls_python
from tondo.features.values.windows import resolve_hop


def aggregates_function_results(plan: ViewPlan) -> bool:
    """Returns whether a planned aggregation calls a Python function."""
    return any(calls_python(*spec.expressions()) for spec in plan.aggregations.values())


def reachable_events(
    plan: ViewPlan, event_codes: Ints, event_times: Ints, query_codes: Ints, query_times: Ints
) -> Mask:
    """Marks the events from an entity's earliest window to its last query. Times are in µs."""
    is_reachable = event_codes >= 0
    if plan.request_aggregations:  # a request is also matched with events outside its window
        return is_reachable
    size = max(event_codes.max(initial=0), query_codes.max(initial=0)) + 2  # the last is for −1
    first_query, last_query = np.full(size, 2**62), np.full(size, -(2**62))
    np.minimum.at(first_query, query_codes, query_times)
    np.maximum.at(last_query, query_codes, query_times)
    is_reachable &= event_times <= last_query[event_codes]
    reaches = [
        spec.window + (spec.ending or 0) + resolve_hop(spec.window, plan.view.hop)
        for spec in plan.aggregations.values()
        if spec.window is not None
    ]
    if len(reaches) == len(plan.aggregations):
        is_reachable &= event_times >= first_query[event_codes] - max(reaches)
    return is_reachable
