"""Answers questions about a source's columns, through any number of derived tables.

A ``RayData`` function, or a query that cannot be traced, is taken to read everything.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import TYPE_CHECKING, NamedTuple

from tondo.features.definitions.derivations import Select, with_columns
from tondo.features.definitions.fingerprint import derivation_digest, fingerprint_of, input_options
from tondo.features.definitions.sources import Source

if TYPE_CHECKING:
    from tondo.features.lineage.query import Query


class TableColumn(NamedTuple):
    """A column of a table. Its name is in lower case, because SQL ignores case."""

    table: str
    name: str


def columns_read(source: Source) -> dict[str, list[str]]:
    """Returns the columns that a derived source's code needs, by input."""
    query = _query(source)
    return {
        alias: [
            name
            for name in _names(input)
            if query is None
            or name in input.named_columns
            or (alias.lower(), name.lower()) in query.reads
        ]
        for alias, input in source.inputs.items()
    }


@lru_cache(4_096)
def signature(source: Source, column: str) -> str:
    """Returns a hash of everything that a column's values and rows depend on.

    Unlike ``derivation_digest``, it ignores other columns. It may differ between releases. Its
    first half covers the printed SQL, and the second what that may have lost.
    """
    if source.derived is None:
        return ""
    if (query := _query(source, [column])) is None:
        return derivation_digest(source) * 2
    part, inputs, upstream = query.slice([column.lower()]), {}, {}
    for alias, input in _inputs(source).items():
        names = {name for table, name in part.reads if table == alias}
        names |= {name.lower() for name in input.named_columns} if input.derived else set()
        upstream[alias] = {name: signature(input, name) for name in names}
        halves = {name: each[: len(each) // 2] for name, each in upstream[alias].items()}
        inputs[alias] = input_options(input) | {"derived": halves}
    printed = fingerprint_of([query.text(part), inputs, source.times])
    return printed + fingerprint_of([query.spelling(part), upstream])


def dependencies(source: Source, columns: Iterable[str]) -> dict[TableColumn, int]:
    """Returns these columns, and all that are known to affect their values or rows.

    Each has the time (µs) by which window frames and joins on the way may hold it back.
    """
    names = [name.lower() for name in columns]
    distances = {TableColumn(source.table, name): 0 for name in names}
    if (query := _query(source, names)) is not None:
        from tondo.features.lineage.offsets import row_distance

        part = query.slice(names)
        for alias, input in _inputs(source).items():
            upstream = dependencies(input, (name for table, name in part.reads if table == alias))
            distances |= {
                each: distance + row_distance(part) for each, distance in upstream.items()
            }
    return distances


def sole_origins(source: Source, column: str) -> list[TableColumn]:
    """Returns a column, then the only column that its value is computed from, and so on."""
    query = _query(source, [column])
    inputs = query.value_inputs(column.lower()) if query else set()
    origins = [TableColumn(source.table, column.lower())]
    for alias, name in inputs if len(inputs) == 1 else ():
        origins += sole_origins(_inputs(source)[alias], name)
    return origins


def time_origins(source: Source, column: str) -> dict[TableColumn, tuple[int, int]]:
    """Returns a time column and its origins, with the least and most µs that it adds."""
    origins = {TableColumn(source.table, column.lower()): (0, 0)}
    if (query := _query(source, [column])) is not None:
        from tondo.features.lineage.offsets import time_offset

        if (offset := time_offset(query, column.lower())) is not None:
            alias, name = offset.origin
            for each, (least, most) in time_origins(_inputs(source)[alias], name).items():
                origins[each] = least + offset.least, most + offset.most
    return origins


def ends_periods(source: Source) -> bool:
    """Whether each row sums up a period, and has the end of that period as its event time."""
    *_, (least, most) = time_origins(source, source.event_time).values()
    return 0 <= least < most


def event_inputs(source: Source, columns: Collection[str] | None) -> list[str]:
    """Returns the inputs that must be complete for these columns (None is all) to be final.

    A table that is only looked up, such as one of customers or prices, may be quiet for long.
    """
    aliases = [alias for alias, input in source.inputs.items() if not input.has_facts]
    times = [source.event_time.lower(), source.available_at.lower()]
    if (query := _query(source, [*times, *(columns or ())])) is None:
        return aliases
    names = query.columns if columns is None else [*times, *map(str.lower, columns)]
    part = query.slice(names)
    needed = query.inputs_whose_absence_counts(part)
    timed = {n for n, each in _inputs(source).items() if (n, each.event_time.lower()) in part.reads}
    needed |= timed - query.as_of_inputs()
    needed |= {alias for name in times for alias, _ in query.value_inputs(name)}
    return [alias for alias in aliases if alias.lower() in needed]


def _query(source: Source, columns: Iterable[str] = ()) -> Query | None:
    """Returns the source's query, if it can be traced and has these columns."""
    if not isinstance(source.derived, Select):
        return None
    from tondo.features.lineage.query import parse_query  # the parser takes long to load

    inputs = _inputs(source)
    query = parse_query(source.derived.sql, tuple((n, _names(each)) for n, each in inputs.items()))
    if query is None or any(alias not in inputs for alias, _ in query.reads):
        return None
    return query if all(name.lower() in query.columns for name in columns) else None


def _inputs(source: Source) -> dict[str, Source]:
    return {alias.lower(): input for alias, input in source.inputs.items()}


def _names(source: Source) -> tuple[str, ...]:
    if source.schema is not None:
        return tuple(source.schema)
    query = _query(source)
    return tuple(query.columns) if query else ()


def provides(applied: Source, earlier: Source, columns: Collection[str]) -> bool:
    """Whether the table of the applied definition has these columns of an earlier one."""
    needed = with_columns(earlier, columns).columns
    if applied.table != earlier.table or not needed.items() <= (applied.schema or needed).items():
        return False
    return derivation_digest(applied) == derivation_digest(earlier) or all(
        signature(applied, name) == signature(earlier, name) for name in needed
    )
