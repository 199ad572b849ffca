"""``last_events``, and how a view turns it into one list feature per column.

Each column is a ``last(k=…)`` that also has the event's other columns. All of them therefore count
the same events, in the same order, and the engines store those events once.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import timedelta
from typing import Any, Never

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregation_arguments import validate_k
from tondo.features.language.aggregations import Aggregation, EventCount
from tondo.features.language.expressions import Col, Expr, Operand, col, to_expr
from tondo.features.language.functions.registry import explain_arguments
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.naming import did_you_mean, validate_name

_EXAMPLE = "last_events(['item_id', 'price'], k=8)"
_MAPPING_HINT = (
    "Name the columns in a mapping, as in last_events({'item': 'item_id', "
    "'total': col('price') * col('quantity')}, k=8)."
)


@dataclass(frozen=True, slots=True, eq=False)
class EventSequence(Operand):
    """The aligned lists of ``last_events``. ``sequence["price"]`` selects one of them."""

    columns: Mapping[str, Aggregation]
    _noun = "last_events()"

    def _as_expr(self) -> Never:
        raise DefinitionError(
            "last_events() has one list per column, so it cannot be used as a single value",
            f"Select a column first, as in last_events(…)[{next(iter(self.columns))!r}].",
        )

    def __getitem__(self, name: Any) -> Aggregation:  # type: ignore[override]
        if not isinstance(name, str):
            self._as_expr()  # explains that a column must be selected
        if name not in self.columns:
            raise DefinitionError(
                f"last_events() has no column {name!r}", did_you_mean(name, self.columns, "columns")
            )
        return self.columns[name]

    @explain_arguments("over(days(7), ending=days(28))")
    def over(
        self, window: int | timedelta | EventCount, *, ending: int | timedelta | None = None
    ) -> EventSequence:
        """Returns a copy that lists only the events in a window. See ``Aggregation.over``."""
        return self._modify(lambda column: column.over(window, ending=ending))

    @explain_arguments("where(col('x') > 0)")
    def where(self, condition: Expr, *more: Never) -> EventSequence:
        """Returns a copy that lists only the events matching a condition."""
        return self._modify(lambda column: column.where(condition, *more))

    @explain_arguments("by('origin')")
    def by(self, column: str | Expr, *more: Never) -> EventSequence:
        """Groups the events by a column or an expression. Each result is a map of lists."""
        return self._modify(lambda each: each.by(column, *more))

    @explain_arguments(f"{_EXAMPLE}.including_request()")
    def including_request(self) -> EventSequence:
        """Returns a copy in which the request, or the row being joined, is the newest event."""
        return self._modify(lambda column: column.including_request())

    def _modify(self, modify: Callable[[Aggregation], Aggregation]) -> EventSequence:
        return EventSequence(FrozenMap({name: modify(each) for name, each in self.columns.items()}))


@explain_arguments(_EXAMPLE)
def last_events(columns: Sequence[str | Expr] | Mapping[str, str | Expr], k: int) -> EventSequence:
    """Lists the latest ``k`` events, newest first, as one aligned list per column.

    Unlike ``last``, it keeps nulls in their places. In a view, ``"recent": last_events(["item_id",
    "price"], k=8)`` defines the features ``recent_item_id`` and ``recent_price``.

    Args:
        columns: Column names, or a mapping from names to columns or expressions. Simultaneous
            events are ordered by these values, starting with the first column.
        k: The maximum length of the lists.
    """
    inputs = _named_inputs(columns)
    exprs, k = tuple(inputs.values()), validate_k("last_events", k)
    return EventSequence(
        FrozenMap(
            {
                name: Aggregation(
                    "last", exprs[i], k, siblings=exprs[:i] + exprs[i + 1 :], position=i
                )
                for i, name in enumerate(inputs)
            }
        )
    )


def _named_inputs(columns: Any) -> dict[str, Expr]:
    if not isinstance(columns, Mapping | list | tuple) or not columns:
        raise DefinitionError(
            "last_events() requires a list of columns", f"For example: {_EXAMPLE}."
        )
    values = columns.values() if isinstance(columns, Mapping) else columns
    exprs = [col(value) if isinstance(value, str) else to_expr(value) for value in values]
    if isinstance(columns, Mapping):
        names: list[Any] = [*columns]
    else:
        names = [expr.name if isinstance(expr, Col) else None for expr in exprs]
    if not all(isinstance(name, str) for name in names):
        raise DefinitionError("last_events() requires a name for each column", _MAPPING_HINT)
    if repeated := [name for name in names if names.count(name) > 1]:
        raise DefinitionError(f"last_events() lists {repeated[0]!r} twice", "List it once.")
    return dict(zip(names, exprs, strict=True))


def expand_sequences(view: str, features: Mapping[str, Any]) -> dict[str, Any]:
    """Replaces each ``last_events`` with its columns, named ``<feature>_<column>``."""
    expanded = {}
    for name, feature in features.items():
        if not isinstance(feature, EventSequence):
            expanded[name] = feature
            continue
        validate_name("feature", name)
        for column, aggregation in feature.columns.items():
            # A joined column such as prices__price has an underscore too many for a feature.
            output = f"{name}_{column.replace('__', '_')}"
            context = f"feature {view}:{name}: the column {column!r} would be named {output!r}"
            try:
                validate_name("feature", output)
            except DefinitionError:
                raise DefinitionError(
                    f"{context}, which is not a valid name",
                    f"Name it in a mapping, as in last_events({{'value': {column!r}}}, "
                    f"k={aggregation.k}). Use letters, digits and single underscores.",
                ) from None
            if output in features or output in expanded:
                raise DefinitionError(f"{context}, like another feature", "Rename one of them.")
            expanded[output] = aggregation
    return expanded
