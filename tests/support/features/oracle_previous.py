"""The oracle's rules for ``previous()``: it compares every event with every other."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import cache, lru_cache, partial
from typing import Any

from tests.support.features.oracle_functions import compile_row
from tondo.features.definitions.views import FeatureView
from tondo.features.language.expressions import Call, Col, Expr, walk
from tondo.features.language.types import infer_dtype

Row = Mapping[str, Any]
_FIND_PREVIOUS = "find previous"


def link_events(view: FeatureView, events: Sequence[Row]) -> list[Row]:
    """Lets each of an entity's events find its previous event among the others."""
    return [link_event(view, event, events) for event in events]


def link_event(view: FeatureView, event: Row, others: Sequence[Row]) -> Row:
    """Lets an event find its previous event among ``others``."""
    return {**event, _FIND_PREVIOUS: cache(partial(_previous_event, view, event, others))}


def compile_event(expr: Expr, schema: Mapping[str, str]) -> Callable[[Row, int], Any]:
    """Like ``compile_row``, for expressions of linked events."""
    return _compile_event(_Same(expr), tuple(schema.items()))


class _Same:
    """A cache key for one object. Comparing two expressions would build a third."""

    def __init__(self, value: Any) -> None:
        self.value = value

    def __hash__(self) -> int:
        return id(self.value)

    def __eq__(self, other: Any) -> bool:
        return self.value is other.value


@lru_cache(maxsize=1024)  # the oracle asks again for every query
def _compile_event(key: _Same, columns: tuple[tuple[str, str], ...]) -> Callable[[Row, int], Any]:
    expr, schema = key.value, dict(columns)
    calls: dict[str, Any] = {}

    def name_calls(node: Expr) -> Expr:
        if not isinstance(node, Call):
            return node
        if node.op != "previous":
            return Call(node.op, tuple(map(name_calls, node.args)), node.params)
        calls[name := f"previous {len(calls)}"] = node
        return Col(name)

    class Inputs(dict[str, Any]):
        def __missing__(self, name: str) -> Any:  # lazy, as a branch that is not taken cannot fail
            value, *by = calls[name].args
            event = self[_FIND_PREVIOUS](tuple(column.name for column in by), *calls[name].params)
            return None if event is None else compile_row(value, schema)(event, 0)

    plain_expr = name_calls(expr)
    types = {name: infer_dtype(call.args[0], schema) for name, call in calls.items()}
    evaluate = compile_row(plain_expr, {**schema, **types})
    return (lambda row, q: evaluate(Inputs(row), q)) if calls else evaluate


def _previous_event(
    view: FeatureView, event: Row, others: Sequence[Row], by: Sequence[str], within: Any = None
) -> Row | None:
    source = view.source
    time, known, sequence = source.event_time, source.available_at, source.sequence or ""

    def order(row: Row, *names: str) -> list[Any]:
        return [_rank(row.get(name)) for name in names]

    earlier_events = [
        other
        for other in others
        if order(other, known, time, sequence) < order(event, known, time, sequence)
        and all(event[name] is not None and other[name] == event[name] for name in by)
    ]
    if not earlier_events:
        return None
    tie_breakers = {
        name
        for aggregation in view.aggregations.values()
        for expr in aggregation.expressions()
        for node in walk(expr)
        if isinstance(node, Call) and node.op == "previous"
        for name in node.args[0].names()
    }
    latest = max(
        earlier_events, key=lambda r: order(r, time, known, sequence, *sorted(tie_breakers))
    )
    return None if within is not None and event[time] - latest[time] > within else latest


def _rank(value: Any) -> Any:
    if isinstance(value, list):
        return 2, [*map(_rank, value)]
    return (0, 0) if value is None else (1, 0) if value != value else (2, value)
