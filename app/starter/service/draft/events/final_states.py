"""Detects entity attributes that describe the state at export time, such as ``is_active``."""

from __future__ import annotations

import numpy as np

from tondo.app.starter.service.draft.events.label import EventLabel
from tondo.app.starter.service.draft.measures import (
    key_codes,
    matching_rows,
    take_rows,
    to_floats,
)
from tondo.app.starter.service.draft.preparing import select_columns
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.views import LookupView
from tondo.training.checks.leaks import explained_variance

_MIN_ENTITIES = 30
_MIN_EXCESS = 0.3
"""How much better an attribute must explain the time of the last event than that of the first."""


def screen_final_states(label: EventLabel, view: LookupView, screening: Screening) -> None:
    """Excludes the view's columns that reveal when an entity had its last event.

    A signup date or a customer's loyalty says as much about the first event as about the last.
    """
    if view.time or not view.features:
        return
    events = label.table
    codes, times = key_codes(events, view.columns), to_floats(events.columns[label.time])
    start, end = label.history
    rows = np.flatnonzero((codes >= 0) & label.is_counted & (times >= start) & (times <= end))
    rows = rows[np.lexsort((times[rows], codes[rows]))]
    first_rows = rows[np.diff(codes[rows], prepend=-1) != 0]
    last_rows = rows[np.diff(codes[rows], append=-1) != 0]
    if len(last_rows) < _MIN_ENTITIES:
        return
    keys = [take_rows(key, last_rows) for key in select_columns(events, view.columns)]
    matches = matching_rows(keys, select_columns(view.table, view.keys))
    for column in select_columns(view.table, view.features):
        values = to_floats(take_rows(column, matches))
        first, last = (
            explained_variance(values, times[each, None] - start)
            for each in (first_rows, last_rows)
        )
        if last - first > _MIN_EXCESS:
            reason = f"it reveals when the last event in {events.name} happens"
            screening.exclude_unless_kept(view.table.name, column.name, reason)
