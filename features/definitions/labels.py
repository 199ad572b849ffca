"""The ``Label`` definition: an aggregation over a window after a row."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import KW_ONLY, dataclass, replace
from datetime import date, timedelta
from typing import Any

from tondo.features.definitions.hints import SuggestsAttributes, reject_frame
from tondo.features.definitions.periods import (
    Period,
    Times,
    format_period,
    validate_period,
    validate_time,
    validate_zone,
)
from tondo.features.definitions.sources import Entity, Source
from tondo.features.durations import duration
from tondo.features.errors import DefinitionError
from tondo.features.language.aggregation_types import check_aggregation_inputs
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.composition import aggregations_in
from tondo.features.language.derivation import check_expr_size, error_context, feature_references
from tondo.features.language.expressions import (
    Expr,
    reject_incomplete_when,
    to_expr,
    uses_query_time,
    walk,
)
from tondo.features.language.previous import reject_previous
from tondo.features.language.python_calls import calls_python
from tondo.features.values.checks import (
    as_name_tuple,
    check_choice,
    check_type,
    set_fields,
    validate_duration,
)
from tondo.features.values.dtypes import DType
from tondo.features.values.frozen import ByValue, FrozenMap
from tondo.features.values.naming import did_you_mean


@dataclass(frozen=True, slots=True, eq=False)
class Label(ByValue, SuggestsAttributes):
    """An outcome to predict: an aggregation of the events in a window after each row.

    For example: ``Label(purchases, count() == 0, within=days(60), on="customer_id")``.

    Args:
        source: The source of the events.
        outcome: An aggregation without ``over``, or an expression of several. Outside them,
            ``col`` reads the row and ``query_time()`` is its time. An empty sum is 0.
        within: The length of the window: a duration, or calendar months such as ``"1mo"``.
        on: The key that matches rows with events: an entity, one or more columns, or a mapping
            from the rows' columns to the source's.
        after: How long after the row the window starts.
        wait: How long after the window's end events may still become known. Defaults to 0 if
            they are known when they happen, and otherwise to the source's ``lateness``.
        closed: Whether the window includes its start (``"left"``) or its end (``"right"``).
            Defaults to ``"right"`` for rows that are the source's events, and else to ``"left"``.
        zone: The time zone whose calendar counts days and months. Otherwise a day is 24 hours.
        complete_from: The time from which the source has all events. Defaults to its first event.
        complete_until: The time up to which it has all events. Defaults to its last event.
    """

    source: Source
    outcome: Aggregation | Expr
    _: KW_ONLY
    within: int | timedelta | str
    on: Entity | str | Sequence[str] | Mapping[str, str]
    after: int | timedelta | str = 0
    wait: int | timedelta | None = None
    closed: str | None = None
    zone: str | None = None
    complete_from: date | str | int | None = None
    complete_until: date | str | int | None = None

    def __post_init__(self) -> None:
        reject_frame("label", "source", self.source)
        check_type("label", "source", self.source, Source)
        context = f"the label of source {self.source.name!r}"
        if self.source.has_facts:
            raise DefinitionError(
                f"{context} needs event times, but the source has no event_time=",
                "Set event_time= to its time column.",
            )
        with error_context(context):
            self._set_outcome()
            self._set_keys()
        self._set_times(context)
        if not self.source.is_open:
            from tondo.features.labels.plan import check_types

            check_types(self)

    def _set_outcome(self) -> None:
        reject_incomplete_when(self.outcome)
        if not isinstance(self.outcome, Aggregation | Expr) or not aggregations_in(self.outcome):
            raise DefinitionError(
                "the outcome has no aggregation",
                "Aggregate the window's events, as in count() > 0 or first(col('amount')).",
            )
        outcome = to_expr(self.outcome)
        check_expr_size("the outcome", outcome)
        reject_previous(*walk(outcome))
        if feature_references(outcome):
            raise DefinitionError(
                "the outcome cannot read features with ref()",
                "Use aggregations, and col('…') for a column of the row.",
            )
        for each in aggregations_in(outcome):
            if any(map(uses_query_time, each.expressions())):
                raise DefinitionError(
                    "query_time() cannot be used inside an aggregation",
                    "Set the window with within= and after=, or subtract the row's time from an "
                    "aggregation, as in min(col('at')) - query_time().",
                )
            check_aggregation_inputs(each)
            if each.window or each.event_count or each.includes_request:
                method = "including_request()" if each.includes_request else "over()"
                raise DefinitionError(
                    f"{method} does not apply, because within= and after= set the window",
                    f"Remove {method}. For the next three values, use first(col('x'), k=3).",
                )
            if calls_python(outcome, *each.expressions()):
                raise DefinitionError(
                    "the outcome calls a Python function, which only features can do",
                    "Compute it as a column of a derived table (Source(derived=…)).",
                )
        set_fields(self, outcome=outcome)

    def _set_keys(self) -> None:
        on = self.on.keys if isinstance(self.on, Entity) else self.on
        keys = dict(on) if isinstance(on, Mapping) else {name: name for name in as_name_tuple(on)}
        as_name_tuple([*keys, *keys.values()])
        columns = None if self.source.is_open else self.source.view_columns
        for name in keys.values():
            if columns is not None and name not in columns:
                hint = did_you_mean(name, columns, "columns")
                raise DefinitionError(f"column {name!r} in on= not found", hint)
        set_fields(self, on=FrozenMap(keys))

    def _set_times(self, context: str) -> None:
        validate_zone(context, self.zone)
        if self.within is None:
            raise DefinitionError(f"{context} has no window", "Set within=, such as days(30).")
        if self.closed is not None:
            check_choice(context, "closed", self.closed, ("left", "right"))
        validate_duration(context, "wait", self.wait, least=0)  # rejects calendar months
        set_fields(
            self,
            within=validate_period(context, "within", self.within),
            after=validate_period(context, "after", self.after, allow_zero=True) or 0,
            wait=validate_period(context, "wait", self.wait, allow_zero=True),
        )
        for name in ("complete_from", "complete_until"):
            set_fields(self, **{name: validate_time(context, name, getattr(self, name), self.zone)})
        if self.wait is None and self.has_late_events and self.source.lateness is None:
            raise DefinitionError(
                f"{context} would never be complete, because events can arrive at any later time",
                "Set how long to wait for them after the window, such as wait=hours(1).",
            )

    @property
    def has_late_events(self) -> bool:
        """Whether the source's events can become known after they happen."""
        return self.source.available_at != self.source.event_time

    @property
    def keys(self) -> dict[str, str]:
        """Maps each key column of the rows to the source's column."""
        assert isinstance(self.on, Mapping)
        return dict(self.on)

    @property
    def key_types(self) -> dict[str, DType]:
        """The types of the rows' key columns. The source must have a schema."""
        return {name: self.source.view_columns[column] for name, column in self.keys.items()}

    @property
    def row_columns(self) -> tuple[str, ...]:
        """The columns that rows need besides their time: the keys, and those in the outcome."""
        return tuple(dict.fromkeys([*self.keys, *to_expr(self.outcome).names()]))

    @property
    def wait_us(self) -> int:
        """The value of ``wait``, or its default, in µs."""
        if isinstance(self.wait, int):
            return int(self.wait)
        return int(self.source.lateness or 0) if self.has_late_events else 0

    @property
    def delay(self) -> int:
        """The longest time (µs) from a row until its label is complete."""
        return Period.of(self.after, self.within, zone=self.zone).longest + self.wait_us

    def windows(self, times: Times) -> tuple[Times, Times]:
        """Returns the start and the end of the window for each row time. All are in UTC µs."""
        return (
            Period.of(self.after, zone=self.zone).shift(times),
            Period.of(self.after, self.within, zone=self.zone).shift(times),
        )

    def completion_times(self, times: Times) -> Times:
        """Returns the time at which the label is complete for each row time, in UTC µs."""
        return self.windows(times)[1] + self.wait_us

    def with_default_closed(self, closed: str) -> Label:
        """Returns the label with this value of ``closed``, unless it has one."""
        return self if self.closed else replace(self, closed=closed)

    def describe(self) -> str:
        """Formats the label as one line, such as ``count() == 0 of purchases within 60d``."""
        from tondo.features.language.feature_text import format_feature

        text = format_feature(self.outcome)
        text = text[1:-1] if text.startswith("(") else text
        text += f" of {self.source.name} within {format_period(self.within)}"
        text += f", starting after {format_period(self.after)}" if self.after else ""
        return text + (f", known {duration(self.wait_us)} later" if self.wait_us else "")

    def test(
        self, rows: Any, at: Any, key: Any = None, request: Any = None, *, times: str | None = None
    ) -> Any:
        """Computes one row's label from in-memory events, which are assumed to be complete.

        Args:
            rows: Source rows: a pandas or Polars frame, an Arrow table, or a list of dicts.
            at: The row's time: a datetime with a time zone, or µs since 1970.
            key: The row's key: a value, a tuple or a dict. Optional if all events have one key.
            request: The row's columns, if the outcome reads any.
            times: The time zone of naive times and dates. Defaults to the source's ``times``.
        """
        from tondo.features.labels.in_memory import test_label

        return test_label(self, rows, at, key, request, times)
