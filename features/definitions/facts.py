"""Support for fact sources, such as a customer table, whose rows have no event time."""

from __future__ import annotations

from collections.abc import Mapping

import pyarrow as pa

from tondo.features.errors import DefinitionError
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.internal_names import public_name

VALID_FROM_COLUMN, ARRIVAL_COLUMN = "__held_since", "__arrived_at"
"""Columns that Tondo adds: the time a row becomes valid, and its (slightly later) arrival time."""
FACT_COLUMNS = VALID_FROM_COLUMN, ARRIVAL_COLUMN
EARLIEST_VALID_FROM = -8_520_336_000_000_000
"""The valid-from time of the first load (µs): the year 1700, as some tools reject earlier times."""
_FACT_AGGREGATIONS = ("first", "last")


def with_fact_timestamps(rows: pa.Table, valid_from: int, now: int) -> pa.Table:
    """Returns the rows with their valid-from and arrival columns set. Both times are in µs."""
    for name, time in ((VALID_FROM_COLUMN, valid_from), (ARRIVAL_COLUMN, now + 1)):
        column = pa.repeat(pa.scalar(time, pa.timestamp("us", tz="UTC")), rows.num_rows)
        rows = rows.set_column(rows.column_names.index(name), name, column)
    return rows


def as_timeless_facts(rows: pa.Table) -> pa.Table:
    """Adds the times of an external table's rows, which hold for all time, like a first load."""
    for name in FACT_COLUMNS:
        rows = rows.append_column(name, pa.nulls(rows.num_rows))
    return with_fact_timestamps(rows, EARLIEST_VALID_FROM, EARLIEST_VALID_FROM)


def check_fact_view(
    view: str, source: str, aggregations: Mapping[str, Aggregation], ttl: int | None
) -> None:
    """Raises DefinitionError if an aggregation or the TTL requires event times."""
    problem = f"has no event_time=, so {view}"
    hint = f"Set event_time= to the time column of {source!r}, or use last()."
    for name, aggregation in aggregations.items():
        if aggregation.window is not None or aggregation.kind not in _FACT_AGGREGATIONS:
            raise DefinitionError(
                f"source {source!r} {problem}:{public_name(name)} cannot aggregate its events", hint
            )
    if ttl is not None:
        raise DefinitionError(f"source {source!r} {problem} cannot use ttl=", "Remove ttl=.")
