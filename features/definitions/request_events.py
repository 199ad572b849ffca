"""Validates ``including_request()``, and lists the fields and stored state that it needs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Col, Expr, Lit
from tondo.features.language.previous import (
    is_previous,
    newest_value,
    node_by,
    previous_nodes,
)

if TYPE_CHECKING:
    from tondo.features.definitions.sources import Source

RECENT_EVENTS = "#recent"
"""The name of the stored aggregation that recognizes a request whose event is already known.

Each event is a text: a hash of each of the ``compared_columns``, then ``ID_MARK`` and its id.
"""
RECENT_IDS = "#ids"
"""The aggregation that release 1.0 stored instead, which has only the ids."""
ID_MARK = "="
MAX_RECENT_EVENTS, _MAX_RECENT_IDS = 256, 64
_HASH_BUCKETS = 10**7


def check_request_event(aggregation: Aggregation, source: Source) -> None:
    """Raises DefinitionError if a request cannot count as one of the aggregation's events."""
    if not aggregation.includes_request:
        return
    hint = "Remove including_request(), and combine the feature with the request in a RequestView."
    if aggregation.ending is not None:
        raise DefinitionError("a window with ending= cannot include the request", hint)
    if source.has_facts or source.before_image is not None:
        option = "no event_time=" if source.has_facts else "before_image="
        raise DefinitionError(f"including_request() does not support a source with {option}", hint)
    for name in own_columns(aggregation):
        if name in source.joined:
            raise DefinitionError(f"a request does not have the joined column {name!r}", hint)
    if any(map(node_by, previous_nodes(aggregation))):
        raise DefinitionError(
            "including_request() cannot be combined with previous(…, by=…)",
            "Remove by=, and add its columns to the entity's key.",
        )


def own_columns(*aggregations: Aggregation) -> list[str]:
    """Returns the columns that aggregations read from an event itself, outside ``previous()``."""

    def visit(expr: Expr) -> Iterator[str]:
        if isinstance(expr, Col):
            yield expr.name
        elif isinstance(expr, Call) and not is_previous(expr):
            for arg in expr.args:
                yield from visit(arg)

    names = [name for each in aggregations for expr in each.expressions() for name in visit(expr)]
    groups = [each.group for each in aggregations if isinstance(each.group, str)]
    return [*dict.fromkeys([*names, *groups])]


def previous_columns(source: Source, aggregations: Iterable[Aggregation]) -> list[str]:
    """Returns the columns that a request reads from the event before it."""
    nodes = [*previous_nodes(*(each for each in aggregations if each.includes_request))]
    names = {name for node in nodes for name in node.names()}
    return sorted({source.event_time, *names}) if nodes else []


def previous_names(column: str) -> tuple[str, str]:
    """Names the aggregations for a column of the newest event: its value, and whether it is null.

    Both are needed because ``last`` skips nulls, and ``previous`` must not.
    """
    return f"#last {column}", f"#null {column}"


def previous_aggregations(source: Source, columns: Iterable[str]) -> dict[str, Aggregation]:
    """Returns the aggregations that ``previous_names`` names."""
    return {
        name: newest_value(value, source.event_time)
        for column in columns
        for name, value in zip(
            previous_names(column), (Col(column), Col(column).is_null()), strict=True
        )
    }


def supporting_aggregations(
    source: Source, aggregations: Iterable[Aggregation], *, only_ids: bool = False
) -> dict[str, Aggregation]:
    """Returns what a view must store, besides its own aggregations, to include requests.

    ``only_ids`` returns what release 1.0 stored.
    """
    including = [each for each in aggregations if each.includes_request]
    stored = previous_aggregations(source, previous_columns(source, including))
    if including and only_ids and source.id_columns:
        stored[RECENT_IDS] = Aggregation("last", id_text(source), k=_MAX_RECENT_IDS)
    elif not only_ids and remembers_events(source, including):
        text = (ID_MARK + id_text(source)).fill_null("") if source.id_columns else Lit("", "str")
        for name in reversed(compared_columns(source, including)):
            text = column_hash(source, name) + "," + text
        stored[RECENT_EVENTS] = Aggregation("last", text, k=MAX_RECENT_EVENTS)
    return stored


def remembers_events(source: Source, aggregations: Iterable[Aggregation]) -> bool:
    """Whether a view includes requests whose events can have been stored first."""
    is_included = any(each.includes_request for each in aggregations)
    return is_included and bool(source.id_columns or source.stream)


def compared_columns(source: Source, aggregations: Iterable[Aggregation]) -> list[str]:
    """Returns the columns that can tell a request without an id from a stored event."""
    names = {*own_columns(*(each for each in aggregations if each.includes_request))}
    names -= {source.event_time, source.available_at}
    return sorted(name for name in names if "<" not in source.columns[name])


def column_hash(source: Source, name: str) -> Expr:
    """Returns a short text that is equal for equal values of a scalar column."""
    return _as_text(source, name).fill_null("").hash_bucket(_HASH_BUCKETS).cast(str)


def id_text(source: Source) -> Expr:
    """Returns an event's id as one string, which is null if any part of the id is."""
    *others, text = (_as_text(source, name) for name in source.id_columns)
    for part in others:
        text = part.length().cast(str) + ":" + part + text
    return text


def _as_text(source: Source, name: str) -> Expr:
    column, dtype = Col(name), source.columns[name]
    if dtype == "float":
        return (column + 0.0).cast(str)  # turns −0.0 into 0.0
    return (column.cast(int) if dtype == "time" else column).cast(str)
