"""``previous()``, and how it is rewritten for the engines.

The engines copy columns of each event's previous event into hidden columns. ``previous(x)`` then
becomes ``x`` over those columns, so aggregations need no special code.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from datetime import timedelta
from typing import TypeGuard

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Col, Expr, to_expr, walk, when
from tondo.features.language.functions.registry import explain_arguments
from tondo.features.values.checks import require_duration

HIDDEN_PREFIX = "__previous()"
WINS_TIE_COLUMN = f"{HIDDEN_PREFIX} wins tie"
"""A hidden column that is false if later events prefer a simultaneous event to this one."""
_PREVIOUS, _WINS_TIE = "previous", "wins_tie"


@explain_arguments(
    "previous(col('x'), by='shop'). For older non-null values, use last(col('x'), k=3)[2]"
)
def previous(
    value: Expr,
    *,
    by: str | Expr | Sequence[str | Expr] | None = None,
    within: int | timedelta | None = None,
) -> Expr:
    """The value in the entity's latest event that was known before this one; null for the first.

    Use it inside an aggregation, as in ``mean(col("price") - previous(col("price")))``. Events that
    become available together follow each other by event time, then by the source's ``sequence``.

    Args:
        value: A column, or an expression of columns.
        by: Columns in which the previous event must have the same values as this one.
        within: If the previous event happened longer than this before this one, the result is null.
    """
    if not isinstance(value, Expr):
        raise DefinitionError(
            f"previous() requires a column or an expression, got {type(value).__name__}",
            f"For example: previous(col({value if isinstance(value, str) else 'x'!r})).",
        )
    if any(map(is_previous, walk(value))):
        raise DefinitionError(
            "previous() cannot be nested",
            "For older non-null values, read a list of the newest, as in last(col('x'), k=3)[2].",
        )
    columns = () if by is None else by if isinstance(by, list | tuple) else (by,)
    names = sorted({_column_name(column) for column in columns})
    limit = () if within is None else (int(require_duration("previous()", "within", within)),)
    return Call(_PREVIOUS, (to_expr(value), *map(Col, names)), limit)


def _column_name(column: object) -> str:
    name = column.name if isinstance(column, Col) else column
    if not (isinstance(name, str) and name):
        raise DefinitionError(
            "previous(): by= requires column names",
            "For example: by='shop' or by=['shop', 'item'].",
        )
    return name


def is_previous(node: Expr) -> TypeGuard[Call]:
    """Whether a node is a call of ``previous()``."""
    return isinstance(node, Call) and node.op == _PREVIOUS


def reject_previous(*nodes: Expr) -> None:
    """Raises DefinitionError if a node that is outside any aggregation calls ``previous()``."""
    if any(map(is_previous, nodes)):
        raise DefinitionError(
            "previous() can be used only inside an aggregation",
            "For the newest change, write last(col('x') - previous(col('x'))). The event before a "
            "request is the entity's newest: last(col('x')).",
        )


def node_by(node: Call) -> tuple[str, ...]:
    """Returns the ``by`` columns of a ``previous()`` call."""
    return tuple(name for column in node.args[1:] for name in column.names())


def node_within(node: Call) -> int | None:
    """Returns the ``within`` of a ``previous()`` call, in µs."""
    return next((limit for limit in node.params if isinstance(limit, int)), None)


def previous_nodes(*aggregations: Aggregation) -> Iterator[Call]:
    """Yields the ``previous()`` calls in aggregations."""
    expressions = (expr for each in aggregations for expr in each.expressions())
    return (node for expr in expressions for node in walk(expr) if is_previous(node))


def uses_previous(*aggregations: Aggregation) -> bool:
    """Whether any of the aggregations depends on other events than those that it counts."""
    return any(True for _ in previous_nodes(*aggregations)) or any(
        map(_is_newest_value, aggregations)
    )


def previous_reach(*aggregations: Aggregation) -> int:
    """Returns the longest ``within`` in the aggregations (µs), or 0 if they have none."""
    return max((node_within(node) or 0 for node in previous_nodes(*aggregations)), default=0)


def hidden_column(name: str, by: Sequence[str]) -> str:
    """Returns the name of the column that holds the previous event's value of column ``name``."""
    return f"{HIDDEN_PREFIX} {[name, *by]}"


def without_previous(aggregation: Aggregation) -> Aggregation:
    """Replaces ``previous(x)`` with ``x``, which has the same type and fails in the same ways."""
    return _rewrite(aggregation, lambda node: node.args[0])


def with_hidden_columns(aggregation: Aggregation, event_time: str) -> Aggregation:
    """Replaces each ``previous()`` with an expression of hidden columns."""

    def expand(node: Call) -> Expr:
        if node.op == _WINS_TIE:
            return Col(WINS_TIE_COLUMN)
        by = node_by(node)
        return _expand(node, lambda name: Col(hidden_column(name, by)), event_time, Col(event_time))

    return _rewrite(aggregation, expand)


def newest_value(value: Expr, event_time: str) -> Aggregation:
    """Returns ``last(value)``, with ties broken as ``previous()`` breaks them in the same view."""
    return Aggregation("last", value, condition=Call(_WINS_TIE, (Col(event_time).is_not_null(),)))


def _is_newest_value(aggregation: Aggregation) -> bool:
    """Whether ``newest_value`` created the aggregation."""
    condition = aggregation.condition
    if isinstance(condition, Col):
        return condition.name == WINS_TIE_COLUMN
    return isinstance(condition, Call) and condition.op == _WINS_TIE


def _expand(node: Call, read_column: Callable[[str], Expr], event_time: str, now: Expr) -> Expr:
    """Spells out a call. ``read_column`` gives a column of the event before the one at ``now``."""

    def substitute(expr: Expr) -> Expr:
        if isinstance(expr, Call):
            return Call(expr.op, tuple(map(substitute, expr.args)), expr.params)
        return read_column(expr.name) if isinstance(expr, Col) else expr

    value, time = substitute(node.args[0]), read_column(event_time)
    if (limit := node_within(node)) is not None:
        return when(now - time <= limit / 1_000_000, value, None)
    # An expression such as fill_null() has a value even if there is no previous event.
    return value if isinstance(node.args[0], Col) else when(time.is_null(), None, value)


def _rewrite(aggregation: Aggregation, replace_call: Callable[[Call], Expr]) -> Aggregation:
    def visit(expr: Expr) -> Expr:
        if not isinstance(expr, Call):
            return expr
        if expr.op in (_PREVIOUS, _WINS_TIE):
            return replace_call(expr)
        return Call(expr.op, tuple(map(visit, expr.args)), expr.params)

    return aggregation.map_expressions(visit) if uses_previous(aggregation) else aggregation
