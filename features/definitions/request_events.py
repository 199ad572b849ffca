"""Validates ``including_request()``, and lists the fields and stored state that it needs."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Col, Expr
from tondo.features.language.previous import (
    is_previous,
    newest_value,
    node_by,
    previous_nodes,
)

if TYPE_CHECKING:
    from tondo.features.definitions.sources import Source

RECENT_IDS = "#ids"
"""The name of the stored aggregation that recognizes a request whose event is already known."""
MAX_RECENT_IDS = 64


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
    source: Source, aggregations: Iterable[Aggregation]
) -> dict[str, Aggregation]:
    """Returns what a view must store, besides its own aggregations, to include requests."""
    including = [each for each in aggregations if each.includes_request]
    stored = previous_aggregations(source, previous_columns(source, including))
    if including and source.id_columns:
        stored[RECENT_IDS] = Aggregation("last", id_text(source), k=MAX_RECENT_IDS)
    return stored


def id_text(source: Source) -> Expr:
    """Returns an event's id as one string, which is null if any part of the id is."""
    columns = [
        Col(name).cast(int) if source.columns[name] == "time" else Col(name)
        for name in source.id_columns
    ]
    *others, text = (column.cast(str) for column in columns)
    for part in others:
        text = part.length().cast(str) + ":" + part + text
    return text
