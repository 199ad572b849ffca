"""Hides the rows of erased entities in external tables, which Tondo cannot rewrite."""

from __future__ import annotations

import copy
from collections.abc import Iterator, Sequence
from typing import TYPE_CHECKING

import pyarrow as pa

from tondo.features.offline.lake import Condition
from tondo.features.reading.names import flatten_schema, match_columns

if TYPE_CHECKING:
    from tondo.features.outside.table import ColumnTypes, ExternalTable


def visible_rows(
    table: ExternalTable, snapshot: int, types: ColumnTypes, where: Sequence[Condition]
) -> Iterator[pa.Table]:
    """Yields ``table.rows`` without the erased ones. ``types`` must have the time columns."""
    if not (erased := table.erased):
        yield from table.rows(snapshot, types, where)
        return
    table = with_key_columns(table)
    columns = table.source.columns
    key_types = {n: columns[n] for n in (*erased.needed_columns, *erased.key_types) if n in columns}
    for rows in table.rows(snapshot, {**key_types, **types}, where):
        yield erased.drop(rows).select(list(types))


def with_key_columns(table: ExternalTable) -> ExternalTable:
    """Returns a reader that also has the key columns that its source does not declare."""
    declared = table.source.columns
    types = {name: dtype for name, dtype in table.erased.key_types.items() if name not in declared}
    if not types:
        return table
    names = match_columns(table.address, types, flatten_schema(table.schema())[2].names)
    table = copy.copy(table)
    table.source = table.source.with_schema({**declared, **{n: types[n] for n in names}})
    return table
