"""The definition of an aggregation, with its window, filter and grouping."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from datetime import timedelta
from typing import Any, Never

import numpy as np

from tondo.features.durations import to_plain_number
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.findings.reporting import report_findings
from tondo.features.language.attributes import raising_method
from tondo.features.language.expressions import (
    Aggregated,
    Call,
    Col,
    Expr,
    Operand,
    to_expr,
)
from tondo.features.language.functions.registry import explain_arguments
from tondo.features.values.checks import (
    BareNumber,
    is_round_in_another_unit,
    require_duration,
    validate_duration,
)
from tondo.features.values.frozen import structural_key
from tondo.features.values.windows import resolve_hop, window_start

MAX_GROUPS = 1_000
MAX_WINDOW_EVENTS = 1_000
MAX_DISTINCT_VALUES = 10_000
MAX_HISTOGRAM_ENTRIES = 1_000

_INPUT_FIELDS = ("of", "against", "condition", "group")
_METHOD_HINTS = {
    "alias": "A feature is named by its key in features={…}.",
    "filter": "Use where(), as in where(col('x') > 0).",
    "rolling": "Use over(), as in over(days(7)).",
    **dict.fromkeys(("group_by", "groupby"), "Use by(), as in by('origin')."),
}
_COMBINE_HINT = (
    "Group by one column, or combine two, as in by(col('a') + '/' + col('b')). Add cast(str) to "
    "a column that is not a string."
)
_reject_arithmetic = raising_method(
    "events() does not support arithmetic", "Compute the number first, as in events(n + 1)."
)


@dataclass(frozen=True, slots=True)
class EventCount:
    """A window of the newest ``count`` events. See ``events()``."""

    count: int

    __add__ = __radd__ = __sub__ = __rsub__ = _reject_arithmetic
    __mul__ = __rmul__ = __truediv__ = __rtruediv__ = __floordiv__ = __neg__ = _reject_arithmetic


@explain_arguments("events(30)")
def events(count: int | np.integer[Any]) -> EventCount:
    """A window of an entity's newest events, as in ``mean(col("price")).over(events(30))``.

    Args:
        count: The number of events, from 1 to 1,000.
    """
    if isinstance(count, np.integer):
        count = int(count)
    if type(count) is not int or not 1 <= count <= MAX_WINDOW_EVENTS:
        raise DefinitionError(
            f"events({count!r}) requires an integer from 1 to {MAX_WINDOW_EVENTS:,}",
            "For a longer history, use a time window such as over(days(90)).",
        )
    return EventCount(count)


@dataclass(frozen=True, slots=True, eq=False)
class Aggregation(Operand):
    """An aggregation over a key's events, with an optional window, filter and grouping.

    It has the operators and methods of an expression, as in ``sum(a) / sum(b)``.

    Attributes:
        window: The length of a time window in µs.
        ending: How long before the query time that window ends, in µs.
        event_count: The size of a window of events. Without either window, all history counts.
        against: The second input of an aggregation that has two, such as ``slope``.
        half_life: The half-life of a decayed aggregation, in µs.
        siblings: For a column of ``last_events``, the other columns.
        position: The index of ``of`` among all those columns. None for other aggregations.
    """

    kind: str
    of: Expr | None = None
    k: int | None = None
    window: int | None = None
    condition: Expr | None = None
    group: str | Expr | None = None
    quantiles: tuple[float, ...] = ()
    ending: int | None = None
    event_count: int | None = None
    includes_request: bool = False
    against: Expr | None = None
    half_life: int | None = None
    is_distinct: bool = False
    is_population: bool = False
    siblings: tuple[Expr, ...] = ()
    position: int | None = None
    _noun = "an aggregation"

    def _as_expr(self) -> Expr:
        return Aggregated(self)

    def _hints(self) -> Mapping[str, str]:
        return {**Operand._hints(self), **_METHOD_HINTS}

    @explain_arguments("over(days(7), ending=days(28))")
    def over(
        self, window: int | timedelta | EventCount, *, ending: int | timedelta | None = None
    ) -> Aggregation:
        """Returns a copy that aggregates over a sliding window, replacing one of the same kind.

        Args:
            window: A length such as ``days(7)``, or a number of events such as ``events(30)``.
            ending: How long before the query time a time window ends, such as ``days(28)``. Like
                the start, that end is rounded down to a hop.
        """
        context = f"{self.kind}().over({window!r})"
        if ending is not None and (window is None or isinstance(window, EventCount)):
            raise DefinitionError(
                "ending= requires a time window",
                "For example: over(days(7), ending=days(28)). To skip the five newest values, "
                "slice a list, as in last(col('x'), k=10)[5:].mean().",
            )
        other_window = self.window if isinstance(window, EventCount) else self.event_count
        if other_window is not None:
            raise DefinitionError(
                f"{self.kind}() cannot have both a time window and a window of events",
                "Keep one over(). For the newest values within a time window, reduce a list, as in "
                "last(col('x'), k=3).over(days(2)).sum().",
            )
        if self.ending is not None and ending is None:
            raise DefinitionError(
                "a second over() would drop the ending= of the first",
                "Pass both together, as in over(days(7), ending=days(28)).",
            )
        if isinstance(window, EventCount):
            return replace(self, window=None, ending=None, event_count=window.count)
        if type(window) is int and 0 < window <= MAX_WINDOW_EVENTS:
            try:
                validate_duration(context, "", window)
            except DefinitionError as error:
                hint = f"{error.hint} For a number of events, use events({window})."
                raise DefinitionError(error.what, hint) from None
        window_us = validate_duration(context, "", window)
        if type(window_us) is int and is_round_in_another_unit(window_us):
            window_us = BareNumber(window_us)
        ending_us = None if ending is None else require_duration(context, "ending", ending, least=0)
        return replace(self, window=to_plain_number(window_us), ending=ending_us, event_count=None)

    @explain_arguments("count().including_request()")
    def including_request(self) -> Aggregation:
        """Returns a copy in which the request, or the row being joined, is one more event.

        Requests and spines must then have the columns that the aggregation reads.
        """
        return replace(self, includes_request=True)

    @explain_arguments("where(col('x') > 0)")
    def where(self, condition: Expr, *more: Never) -> Aggregation:
        """Returns a copy that aggregates only the events matching a condition.

        Args:
            condition: A boolean expression. Null is treated as false.
        """
        if more:
            raise DefinitionError(
                "where() takes one condition", "Combine conditions: where((…) & (…))."
            )
        if not isinstance(condition, Expr):
            raise DefinitionError(
                f"where({condition!r}) requires an expression", "For example: where(col('x') > 0)."
            )
        combined_condition = condition if self.condition is None else self.condition & condition
        return replace(self, condition=combined_condition)

    @explain_arguments("by('origin')")
    def by(self, column: str | Expr, *more: Never) -> Aggregation:
        """Groups the events by a column or an expression. The result is a map by group."""
        if issubclass(type(column), list | tuple):
            raise DefinitionError("by() takes one column or expression, not a list", _COMBINE_HINT)
        if not isinstance(column, str | Expr):
            raise DefinitionError(
                f"by({column!r}) requires a column name or an expression",
                "For example: by('origin') or by(col('at').weekday()).",
            )
        if self.group is not None:
            group = repr(self.group) if isinstance(self.group, str) else "an expression"
            raise DefinitionError(f"{self.kind}() is already grouped by {group}", _COMBINE_HINT)
        aggregation = replace(self, group=column.name if isinstance(column, Col) else column)
        return aggregation.by(*more) if more else aggregation

    def __eq__(self, other: object) -> Expr:  # type: ignore[override]
        return self._compare("eq", other)  # type: ignore[no-any-return]

    def __ne__(self, other: object) -> Expr:  # type: ignore[override]
        return self._compare("ne", other)  # type: ignore[no-any-return]

    def _compare(self, op: str, other: object) -> Any:
        try:
            operand = to_expr(other)
        except DefinitionError:
            return NotImplemented
        return NotImplemented if other is None else _Equality(op, (Aggregated(self), operand))

    def __hash__(self) -> int:
        return hash(structural_key(self))

    def __bool__(self) -> bool:  # type: ignore[override]
        # Raising would break `if aggregation:`, which is a valid test for None.
        report_findings(
            [
                Finding(
                    "python-constant",
                    f"{self.kind}() is always true in Python, so `or`, `and` and `if` ignore its "
                    "value",
                    "To replace null, use .fill_null(0). To test for None, use `is None`.",
                )
            ]
        )
        return True

    @property
    def lookback(self) -> int | None:
        """How long before the query time the window starts (µs), or None without a time window."""
        return None if self.window is None else self.window + (self.ending or 0)

    @property
    def event_columns(self) -> tuple[Expr, ...]:
        """For a column of ``last_events``, all its columns in order. Otherwise empty."""
        if self.position is None or self.of is None:
            return ()
        return (*self.siblings[: self.position], self.of, *self.siblings[self.position :])

    def whole_event(self) -> Aggregation:
        """Returns the first column of a ``last_events``, or any other aggregation itself.

        All columns have the same input and the same partials, so this tells which can share them.
        """
        if not self.position:
            return self
        first, *others = self.event_columns
        return replace(self, of=first, siblings=tuple(others), position=0)

    def earliest_event_time(self, query_time: int, view_hop: int | None) -> int | None:
        """The start of the time window at ``query_time`` (UTC µs), or None without one."""
        if self.window is None:
            return None
        end = query_time - (self.ending or 0)
        return window_start(end, self.window, resolve_hop(self.window, view_hop))

    def max_event_age(self, view_hop: int | None) -> int | None:
        """The history (µs) that the time window needs, with its hop, or None without one."""
        if self.window is None:
            return None
        return self.window + (self.ending or 0) + resolve_hop(self.window, view_hop)

    def expressions(self) -> tuple[Expr, ...]:
        """The expressions to evaluate for every event."""
        inputs = (getattr(self, name) for name in _INPUT_FIELDS)
        return (*(expr for expr in inputs if isinstance(expr, Expr)), *self.siblings)

    def map_expressions(self, function: Callable[[Expr], Expr]) -> Aggregation:
        """Returns a copy with ``function`` applied to each of ``expressions()``."""
        inputs = {name: getattr(self, name) for name in _INPUT_FIELDS}
        changes: dict[str, Any] = {
            name: function(expr) for name, expr in inputs.items() if isinstance(expr, Expr)
        }
        return replace(self, **changes, siblings=tuple(map(function, self.siblings)))

    def columns(self) -> tuple[str, ...]:
        """The source columns that the aggregation reads, including the grouping column."""
        names = [name for expr in self.expressions() for name in expr.names()]
        return tuple(dict.fromkeys(names + ([self.group] if isinstance(self.group, str) else [])))


class _Equality(Call):
    """``==`` or ``!=`` on an aggregation.

    In a feature it compares values. As a Python condition it compares definitions, so that
    aggregations work in sets, dictionaries and assertions.
    """

    __slots__ = ()

    def _as_expr(self) -> Expr:
        return Call(self.op, self.args)

    def __bool__(self) -> bool:  # type: ignore[override]
        left, right = self.args
        if not isinstance(right, Aggregated):
            report_findings(
                [
                    Finding(
                        "python-constant",
                        "`and`, `or`, `in` and `if` compare an aggregation's definition, not its "
                        "value",
                        "Use & | ~, is_in([…]) or when(…).",
                    )
                ]
            )
        return bool(structural_key(left) == structural_key(right)) == (self.op == "eq")
