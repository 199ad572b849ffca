"""Selects the columns of a table of events from which features are computed."""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace

import pyarrow.compute as pc

from tondo.app.starter.service.draft.events.final_states import screen_final_states
from tondo.app.starter.service.draft.events.joins import TRAINING_ROWS
from tondo.app.starter.service.draft.events.label import EventLabel
from tondo.app.starter.service.draft.events.roles import find_amount_factors
from tondo.app.starter.service.draft.events.sample import LabeledSample
from tondo.app.starter.service.draft.ids import is_category
from tondo.app.starter.service.draft.lifetime_totals import LifetimeTotalDetector
from tondo.app.starter.service.draft.measures import count_groups, is_numeric, key_codes, take_rows
from tondo.app.starter.service.draft.preparing import category_values
from tondo.app.starter.service.draft.routes import JoinPaths
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.time_parts import is_calendar_part
from tondo.app.starter.service.draft.views import LookupView

_MAX_NUMBERS, _MAX_CATEGORIES = 6, 4
_FUTURE_NAME_PATTERN = re.compile(r"(^|_)(next|future|churn(ed)?|will|is_last|c?ltv|clv)(_|$)")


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


def select_event_columns(
    label: EventLabel, sample: LabeledSample, routes: JoinPaths, screening: Screening
) -> tuple[EventColumns, LifetimeTotalDetector]:
    """Returns the columns without likely leaks, and the detector of lifetime totals it used."""
    table, evidence = label.table, screening.evidence
    names = [name for name in routes.values(table.name) if name not in label.factors]
    entity_count = count_groups(key_codes(table, label.key))
    attributes = [
        name
        for name in names
        if table.columns[name].non_null_count > entity_count
        if count_groups(key_codes(table, [*label.key, name])) == _count_entities_with(label, name)
    ]
    # An attribute equals its own mean, so it must not be compared with itself.
    events = replace(table, columns={n: c for n, c in table.columns.items() if n not in attributes})
    totals = LifetimeTotalDetector(
        routes.tables[TRAINING_ROWS],
        label.time,
        sample.outcome,
        replace(routes, tables=routes.tables | {table.name: events}, joins=dict(routes.joins)),
    )

    screen_final_states(label, LookupView(label.key, label.key, table, "", attributes), screening)

    def is_usable(name: str) -> bool:
        column = table.columns[name]
        if screening.is_kept(table.name, name):
            return True
        if screening.label(table.name, name) in screening.suspects:
            return False
        if is_calendar_part(name):
            screening.exclude(table.name, name, "it seems to be part of the event time")
            return False
        if column.dtype == "str" and not is_category(column):
            return False
        latest_values = take_rows(column, sample.events)
        reason = totals.reason(label.key, latest_values) if name in attributes else ""
        if _FUTURE_NAME_PATTERN.search(name):
            reason = "its name suggests that it describes later events"
        reason = reason or evidence.leak_reason(take_rows(latest_values, evidence.rows))
        return not (reason and screening.exclude_unless_kept(table.name, name, reason))

    def limit(candidates: list[str], count: int, kind: str) -> list[str]:
        surplus = [n for n in candidates[count:] if not screening.is_kept(table.name, n)]
        for name in surplus:
            hint = f"To use it too, add --keep {screening.label(table.name, name)}"
            screening.exclude(table.name, name, f"init uses only {count} {kind} columns. {hint}")
        return [name for name in candidates if name not in surplus]

    names = [*filter(is_usable, names)]
    columns = [table.columns[name] for name in names if name not in attributes]
    amount = label.factors or find_amount_factors([c.name for c in columns if is_numeric(c)])
    numbers = [c.name for c in columns if c.dtype != "str" and c.name not in amount]
    strings = limit([c.name for c in columns if c.dtype == "str"], _MAX_CATEGORIES, "string")
    selection = EventColumns(
        amount,
        limit(numbers, _MAX_NUMBERS, "numeric"),
        {name: category_values(table.columns[name]) for name in strings},
        [name for name in names if name in attributes],
    )
    return selection, totals


def _count_entities_with(label: EventLabel, name: str) -> int:
    codes = key_codes(label.table, label.key)
    has_value = label.table.columns[name].values.is_valid().to_numpy(zero_copy_only=False)
    return len(pc.unique(codes[has_value & (codes >= 0)]))
