"""Selects the columns of a table of events from which features are computed."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from tondo.features.values.distinct import sorted_distinct
from tondo.training.drafting.events.label import EventLabel
from tondo.training.drafting.events.roles import find_amount_factors
from tondo.training.drafting.link.paths import JoinPaths
from tondo.training.drafting.prepare.time_parts import is_calendar_part
from tondo.training.drafting.profile.ids import is_category, value_columns
from tondo.training.drafting.profile.measures import (
    category_values,
    combine_codes,
    count_groups,
    is_numeric,
    key_codes,
    matching_rows,
    take_rows,
)
from tondo.training.drafting.screen.giveaway import gives_away, prediction_errors
from tondo.training.drafting.screen.lifetime_totals import LifetimeTotals
from tondo.training.drafting.screen.screening import Screening
from tondo.training.drafting.steps.running import JoinKeys
from tondo.training.drafting.tables import DraftColumn, Ints, Table
from tondo.training.drafting.target.main_table import MainTable

_MAX_NUMBERS, _MAX_CATEGORIES = 6, 4


@dataclass(frozen=True, slots=True)
class EventColumns:
    """The columns that features read, by role.

    Attributes:
        amount: The columns whose product is the money spent, or the label's summand.
        numbers: Other numeric and boolean columns.
        categories: String columns, with the values to count separately.
        attributes: Columns that describe the entity rather than the event, such as a country.
    """

    amount: Sequence[str]
    numbers: Sequence[str]
    categories: dict[str, list[str]]
    attributes: Sequence[str]

    @property
    def names(self) -> list[str]:
        """All columns."""
        return [*dict.fromkeys([*self.amount, *self.numbers, *self.categories, *self.attributes])]


_MIN_ENTITIES = 30


def select_event_columns(
    label: EventLabel, rows: MainTable, latest_events: Ints, paths: JoinPaths, screening: Screening
) -> tuple[EventColumns, LifetimeTotals]:
    """Returns the columns without likely leaks, and the lifetime totals that it tested.

    ``latest_events`` has the index of the latest event for each of the training ``rows``.
    """
    table, entities = label.table, key_codes(label.table, label.key)
    columns = [column for column in value_columns(table) if column.name not in label.factors]
    attributes = [
        column.name
        for column in columns
        if column.non_null_count > count_groups(entities)
        if count_groups(pairs := combine_codes(entities, column.codes))
        == len(sorted_distinct(entities[pairs >= 0]))
    ]
    # An attribute equals its own mean, so it must not be compared with itself.
    events = replace(table, columns={n: c for n, c in table.columns.items() if n not in attributes})
    totals = LifetimeTotals(rows, replace(paths, tables={**paths.tables, table.name: events}))
    screen_final_states(
        label, JoinKeys(label.key, label.key), table, table.select(attributes), screening
    )

    def is_usable(column: DraftColumn) -> bool:
        if is_calendar_part(column.name) or (column.dtype == "str" and not is_category(column)):
            return False
        latest = take_rows(column, latest_events)
        reason = totals.reason(label.key, latest) if column.name in attributes else ""
        return not (
            screening.is_leak(column, reason)
            or screening.reveals_label(take_rows(latest, screening.evidence.rows))
        )

    def limit(candidates: list[DraftColumn], count: int, kind: str) -> list[DraftColumn]:
        for column in (each for each in candidates[count:] if not each.is_kept):
            hint = f"To use it too, add --keep {screening.name(column)}"
            screening.exclude(column, f"init uses only {count} {kind} columns. {hint}")
        return [*candidates[:count], *(column for column in candidates[count:] if column.is_kept)]

    columns = [column for column in columns if column.is_kept or is_usable(column)]
    varying = [column for column in columns if column.name not in attributes]
    amount = label.factors or find_amount_factors([c.name for c in varying if is_numeric(c)])
    numbers = limit(
        [c for c in varying if c.dtype != "str" and c.name not in amount], _MAX_NUMBERS, "numeric"
    )
    strings = limit([c for c in varying if c.dtype == "str"], _MAX_CATEGORIES, "string")
    selection = EventColumns(
        amount,
        [column.name for column in numbers],
        {column.name: category_values(column) for column in strings},
        [column.name for column in columns if column.name in attributes],
    )
    return selection, totals


def screen_final_states(
    label: EventLabel,
    join: JoinKeys,
    table: Table,
    columns: Sequence[DraftColumn],
    screening: Screening,
) -> None:
    """Excludes the columns, such as ``is_active``, that reveal when an entity had its last event.

    A signup date or a customer's loyalty says as much about the first event as about the last.
    """

    events = label.table
    codes, times = key_codes(events, join.columns), events.columns[label.time].floats
    start, end = label.history
    rows = np.flatnonzero((codes >= 0) & label.is_counted & (times >= start) & (times <= end))
    rows = rows[np.lexsort((times[rows], codes[rows]))]
    first_rows = rows[np.diff(codes[rows], prepend=-1) != 0]
    last_rows = rows[np.diff(codes[rows], append=-1) != 0]
    if len(last_rows) < _MIN_ENTITIES:
        return
    keys = [take_rows(key, last_rows) for key in events.select(join.columns)]
    matches = matching_rows(keys, table.select(join.other_columns))
    ranks = [
        np.sort(each).searchsorted(each) * 1.0 for each in (times[first_rows], times[last_rows])
    ]
    for column in columns:
        values = take_rows(column, matches).floats
        first, last = (prediction_errors(values, each) / (each.var() or 1) for each in ranks)
        if gives_away(last, first):
            reason = f"it reveals when the last event in {events.name} happens"
            screening.is_leak(column, reason)
