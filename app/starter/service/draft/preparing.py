"""Table transformations that feature definitions cannot express.

A view can only aggregate timestamped rows from one source by one of its keys. This module
pre-aggregates tables without timestamps and joins keys onto indirectly linked tables.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.starter.service.draft.measures import (
    Mask,
    count_groups,
    group_means,
    is_numeric,
    key_codes,
    matching_rows,
    take_rows,
    to_floats,
)
from tondo.app.starter.service.draft.prepare_functions import add_period_end
from tondo.app.starter.service.draft.source_text import to_feature_name
from tondo.app.starter.service.draft.steps import (
    AddPeriodEnd,
    AddRowNumber,
    AggregateByKey,
    DropLaterRows,
    JoinColumns,
    NamePairs,
)
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.features.reading.format import Format
from tondo.training.package.arrays import Floats

_MAX_COUNTED_VALUES = 8
"""The maximum cardinality of a string column that gets a count per value."""


@dataclass(frozen=True, slots=True)
class JoinKeys:
    """The key columns on each side of a join."""

    columns: tuple[str, ...]
    other_columns: tuple[str, ...]

    @property
    def pairs(self) -> NamePairs:
        """The (left, right) pairs of join columns."""
        return tuple(zip(self.columns, self.other_columns, strict=True))


def select_columns(table: Table, names: Sequence[str]) -> list[DraftColumn]:
    """Returns a table's columns in the order of ``names``."""
    return [table.columns[name] for name in names]


def unused_name(name: str, used_names: Collection[str]) -> str:
    """Returns ``name``, adding a numeric suffix if it is already taken."""
    names = (name, *(f"{name}_{number}" for number in range(2, len(used_names) + 3)))
    return next(candidate for candidate in names if candidate not in used_names)


def with_lookups(table: Table, other: Table, join: JoinKeys, names: Mapping[str, str]) -> Table:
    """Left-joins columns from ``other``. ``names`` maps new column names to the originals."""
    rows = matching_rows(
        select_columns(table, join.columns), select_columns(other, join.other_columns)
    )
    new_columns = {
        new_name: replace(take_rows(other.columns[source_name], rows), name=new_name)
        for new_name, source_name in names.items()
    }
    step = JoinColumns(other.steps, join.pairs, tuple(names.items()))
    return replace(table, columns={**table.columns, **new_columns}, steps=(*table.steps, step))


def with_row_number(table: Table, name: str) -> Table:
    """Returns the table with a 1-based row number column added."""
    column = DraftColumn(name, "int", pa.array(np.arange(1, table.rows + 1)))
    steps = (*table.steps, AddRowNumber(name))
    return replace(table, columns={**table.columns, name: column}, steps=steps)


def with_period_end(table: Table, name: str, start: str, period: str, zone: str) -> Table:
    """Adds a column with the end of each row's period, given its ``start`` column."""
    rows = add_period_end(pa.table({start: table.columns[start].values}), name, start, period, zone)
    ends = DraftColumn(name, "time", rows[name].combine_chunks())
    step = AddPeriodEnd(name, start, period, zone)
    return replace(table, columns={**table.columns, name: ends}, steps=(*table.steps, step))


def drop_later_rows(
    table: Table, time: str, other: Table, other_time: str, join: JoinKeys
) -> Table:
    """Drops rows whose timestamp is later than that of the matching row in ``other``."""
    rows = matching_rows(
        select_columns(table, join.columns), select_columns(other, join.other_columns)
    )
    cutoff_times = to_floats(take_rows(other.columns[other_time], rows))
    indices = np.flatnonzero(to_floats(table.columns[time]) <= cutoff_times)
    columns = {name: take_rows(column, indices) for name, column in table.columns.items()}
    step = DropLaterRows(other.steps, join.pairs, time, other_time)
    return replace(table, columns=columns, steps=(*table.steps, step))


def category_values(column: DraftColumn) -> list[str]:
    """Returns the distinct values of a low-cardinality string column, or else []."""
    if column.dtype != "str" or not 1 < column.distinct_count <= min(
        _MAX_COUNTED_VALUES, column.non_null_count // 5
    ):
        return []
    return sorted(column.values.unique().drop_null().to_pylist())


def summary_source_column(name: str, table: Table) -> str:
    """Returns the column that an aggregate was computed from, or "" for the row count."""
    return max(
        (column for column in table.columns if name.startswith(f"{column}_")), key=len, default=""
    )


def aggregate_by_key(table: Table, keys: Sequence[str], names: Sequence[str]) -> Table:
    """Groups a table by ``keys`` and computes counts, sums and means for each group."""
    codes = key_codes(table, keys)
    size = count_groups(codes)
    has_key = codes >= 0
    groups, first_rows = np.unique(codes[has_key], return_index=True)
    first_rows = np.flatnonzero(has_key)[first_rows]
    columns = {name: take_rows(table.columns[name], first_rows) for name in keys}
    aggregates: dict[str, tuple[str, ...]] = {}

    def sum_by_group(weights: Floats | Mask) -> pa.Array:
        return pa.array(np.bincount(codes[has_key], weights[has_key].astype(float), size)[groups])

    def add_aggregate(name: str, values: pa.Array, *aggregate_spec: str) -> None:
        name = unused_name(to_feature_name(name).casefold(), columns)
        aggregates[name] = aggregate_spec
        columns[name] = DraftColumn(name, "int" if values.type == pa.int64() else "float", values)

    add_aggregate("count", sum_by_group(has_key).cast(pa.int64()), "count")
    for column in select_columns(table, names):
        if is_numeric(column) or column.dtype == "bool":
            values = to_floats(column, largest=np.inf)  # as prepare.py adds them up
            means = pa.array(group_means(codes, values)[groups], from_pandas=True)
            sums = pc.if_else(means.is_valid(), sum_by_group(np.nan_to_num(values)), None)
            add_aggregate(f"{column.name}_sum", sums, "sum", column.name)
            add_aggregate(f"{column.name}_mean", means, "mean", column.name)
        for value in category_values(column):
            matches = np.asarray(pc.equal(column.values, value).fill_null(False))
            counts = sum_by_group(matches).cast(pa.int64())
            add_aggregate(f"{column.name}_{value}_count", counts, "count", column.name, value)
    steps = (*table.steps, AggregateByKey(tuple(keys), tuple(aggregates.items())))
    return Table(f"{table.name}_summary", table.path, columns, {}, Format(), steps=steps)
