"""The label of a table of events, with its columns and conditions resolved."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from functools import cached_property

import numpy as np

from tondo.features.batch.timeline import Timeline
from tondo.features.durations import DAY, duration
from tondo.features.errors import BadInput
from tondo.features.system.clock import SystemClock
from tondo.training.drafting.events.conditions import (
    Condition,
    parse_condition,
    refund_condition,
)
from tondo.training.drafting.events.roles import (
    find_basket_column,
    find_refund_columns,
    quantity_columns,
)
from tondo.training.drafting.feature_names import to_feature_name
from tondo.training.drafting.options.column_names import find_column
from tondo.training.drafting.options.event_labels import EventOptions
from tondo.training.drafting.profile.measures import is_numeric, is_unique
from tondo.training.drafting.profile.periods import (
    MEAN_MONTH,
    aligned_period,
    format_duration_words,
)
from tondo.training.drafting.tables import Mask, Table


@dataclass(frozen=True)
class EventLabel:
    """Defines which events count for a label, and how they are aggregated.

    Attributes:
        factors: The columns whose product is summed, or empty if the label is not a sum.
        basket: The id shared by the lines of one event, or "".
        conditions: The conditions from --where.
        refunds: The condition that excludes refunds from counts. Sums are net of refunds.
        period: The calendar period to which all times are rounded, such as ``day``, or "".
    """

    options: EventOptions
    table: Table
    key: tuple[str, ...]
    time: str
    factors: Sequence[str]
    basket: str
    conditions: Sequence[Condition]
    refunds: Condition | None
    period: str

    @property
    def name(self) -> str:
        """The name of the label, the model and the deployment."""
        names = {"event": "next_event", "churn": "churn", "count": "event_count"}
        return names.get(self.options.kind) or to_feature_name("_".join([*self.factors, "sum"]))

    @property
    def filters(self) -> list[Condition]:
        """All conditions that an event must meet to count for the label."""
        return [*self.conditions, *([self.refunds] if self.refunds and not self.factors else [])]

    @cached_property
    def is_counted(self) -> Mask:
        """The rows of the table that pass ``filters``."""
        masks = [np.ones(self.table.rows, np.bool_), *(each.matches for each in self.filters)]
        return np.asarray(np.all(masks, axis=0))

    @property
    def filters_rows(self) -> bool:
        """Whether only counted events give an entity rows. One that never bought cannot churn."""
        return bool(self.filters and self.options.step and self.options.kind == "churn")

    @property
    def zone(self) -> str | None:
        """The time zone of local dates, whose days can have 23 or 25 hours."""
        zone = self.table.local_zone
        return zone if self.period and zone not in ("", "UTC") else None

    def months(self, length: int) -> int:
        """Rounds a length (µs) to calendar months if all times start a month. Otherwise 0."""
        unit = {"month": 1, "quarter": 3, "year": 12}.get(self.period, 0)
        return unit and max(1, round(length / MEAN_MONTH / unit)) * unit

    def format_length(self, length: int) -> str:
        """Formats a length (µs) in words that can follow "every", such as "day" or "2 months"."""
        if months := self.months(length):
            return "month" if months == 1 else f"{months} months"
        return format_duration_words(length).removeprefix("1 ")

    @cached_property
    def history(self) -> tuple[int, int]:
        """The first and last event time (µs), without stray timestamps, as training sees them."""
        return self.timeline.start(self.options.horizon), self.timeline.end()

    @cached_property
    def timeline(self) -> Timeline:
        """The times of past events. Raises BadInput if there are none."""
        times, timeline = self.table.columns[self.time].times, Timeline()
        timeline.add(times[times <= SystemClock().now()])
        if not len(timeline.counts):
            raise BadInput(
                f"column {self.time} in {self.table.name} is in the future in all rows",
                "If the dates were shifted, such as for privacy, move them into the past.",
            )
        return timeline

    @property
    def description(self) -> str:
        """A sentence that says what the model predicts."""
        conditions = " and ".join(each.text for each in self.filters)
        events = f"in {self.table.name}{f' where {conditions},' if conditions else ''}"
        subject = {
            "event": "The probability of an event",
            "churn": "The probability of no event",
            "count": "The number of events",
            "sum": f"The sum of {' × '.join(self.factors)}",
        }[self.options.kind]
        horizon = self.format_length(self.options.horizon)
        return f"{subject} {events} in the next {horizon}, for each {' and '.join(self.key)}."

    def notes(self) -> Iterator[str]:
        """Explains which events count."""
        table = self.table
        if self.basket:
            yield f"Rows of {table.name} with the same {self.basket} count as one event."
            if count := table.columns[self.basket].values.filter(self.is_counted).null_count:
                yield f"Counts of events omit the {count:,} rows without {self.basket}."
        elif self.options.kind == "count" and not is_unique(table, [*self.key, self.time]):
            yield f"Each row of {table.name} counts as an event, even if it shares its time."
        if self.refunds:
            count = (~self.refunds.matches).sum()
            option = f"'{self.refunds.column}>=0'"
            yield f"{self.refunds.column} is negative in {count:,} rows, probably refunds. " + (
                f"They reduce the sum. To ignore them, add --where {option}."
                if self.factors
                else "They do not count as events. To count them, add --where none."
            )
        for name in self.factors:
            if count := table.columns[name].values.filter(self.is_counted).null_count:
                yield f"{name} is empty in {count:,} rows, which add nothing to the sum."
        if self.period:
            side = "label, not its features" if self.options.step else "request, not its label"
            yield (
                f"{self.time} has no time of day. Events on a row's own date belong to its {side}. "
                f"Load each {self.period}'s events only after the {self.period} has ended."
            )


def resolve_label(
    options: EventOptions, table: Table, key: tuple[str, ...], time: str
) -> EventLabel:
    """Resolves the options to the table's columns. Raises BadInput if they do not fit."""
    label = EventLabel(
        options,
        table,
        key,
        time,
        factors=[_summed_column(table, name) for name in options.factors],
        basket="",
        conditions=[parse_condition(table, text) for text in options.where if text != "none"],
        refunds=None,
        period=aligned_period(table.columns[time], table.local_zone or "UTC"),
    )
    if not label.is_counted.any():
        raise BadInput(
            f"{table.name} has no row where {' and '.join(c.text for c in label.conditions)}",
            "Change --where. To accept several values, list them in one option: COLUMN=A,B.",
        )
    for option, length in (("--next", options.horizon), ("--every", options.step)):
        if label.period and length % DAY:
            raise BadInput(
                f"{option} must be whole days, because {time} has no time of day",
                f"Use {option} {duration((length // DAY + 1) * DAY)}.",
            )
    if "none" not in options.where:
        amounts = find_refund_columns(label.factors or quantity_columns(table))
        amounts = [name for name in amounts if name not in {c.column for c in label.conditions}]
        label = replace(label, refunds=refund_condition(table, amounts, label.is_counted))
    return replace(label, basket=find_basket_column(table, key, time, label.is_counted))


def _summed_column(table: Table, reference: str) -> str:
    column = find_column([table], reference, "--predict")[1]
    if not is_numeric(column):
        choices = [f"sum:{name}" for name in quantity_columns(table)[:3]] or ["count"]
        raise BadInput(
            f"column {column.name} cannot be summed, because its type is {column.dtype}",
            f"Use --predict {' or --predict '.join(choices)}.",
        )
    return column.name
