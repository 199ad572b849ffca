"""Prepares tables in the ways that feature definitions cannot express.

A view aggregates the timed rows of one source by a key that those rows have. So rows without a time
are added up here, and tables that are two links away get the columns that bring them one closer.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass, replace

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.projects.draft.measures import (
    Mask,
    count_groups,
    group_means,
    is_number,
    key_codes,
    matching_rows,
    numbers,
    take,
)
from tondo.app.projects.draft.source_text import word
from tondo.app.projects.draft.tables import Column, Table
from tondo.features.reading.format import Format
from tondo.training.package.arrays import Floats

_MOST_VALUES = 8
"""The most values of a text column that are counted one by one."""


@dataclass(frozen=True, slots=True)
class Join:
    """Columns of one table, and those of another table that have the same keys."""

    columns: tuple[str, ...]
    other_columns: tuple[str, ...]


def columns_of(table: Table, names: Sequence[str]) -> list[Column]:
    """The columns with these names."""
    return [table.columns[name] for name in names]


def unused_name(name: str, taken: Collection[str]) -> str:
    """The name, with a number after it if it is taken."""
    names = (name, *(f"{name}_{number}" for number in range(2, len(taken) + 3)))
    return next(each for each in names if each not in taken)


def with_lookups(table: Table, other: Table, join: Join, names: Mapping[str, str]) -> Table:
    """The table with columns of the one matching row of another; ``names`` maps new to old."""
    rows = matching_rows(columns_of(table, join.columns), columns_of(other, join.other_columns))
    added = {new: replace(take(other.columns[old], rows), name=new) for new, old in names.items()}
    return replace(table, columns={**table.columns, **added})


def counted_values(column: Column) -> list[str]:
    """The values of a text column if they are few enough to be counted separately."""
    if column.dtype != "str" or not 1 < column.distinct <= min(_MOST_VALUES, column.known // 5):
        return []
    return sorted(column.values.unique().drop_null().to_pylist())


def summarised(name: str, table: Table) -> str:
    """The column of a table from which a column of its summary is computed; "" for the count."""
    return max((each for each in table.columns if name.startswith(f"{each}_")), key=len, default="")


def summary(
    table: Table, keys: Sequence[str], names: Sequence[str], is_counted: Mask | None = None
) -> Table:
    """A table with one row for each key: the number of its rows, and totals of some columns."""
    codes = key_codes(table, keys)
    size = count_groups(codes)
    if is_counted is not None:
        codes = np.where(is_counted, codes, -1)
    has_key = codes >= 0
    groups, first_rows = np.unique(codes[has_key], return_index=True)
    first_rows = np.flatnonzero(has_key)[first_rows]
    columns = {name: take(table.columns[name], first_rows) for name in keys}

    def total(weights: Floats | Mask) -> pa.Array:
        return pa.array(np.bincount(codes[has_key], weights[has_key].astype(float), size)[groups])

    def add(name: str, values: pa.Array) -> None:
        name = unused_name(word(name).casefold(), columns)
        columns[name] = Column(name, "int" if values.type == pa.int64() else "float", values)

    add("count", total(has_key).cast(pa.int64()))
    for column in columns_of(table, names):
        if is_number(column) or column.dtype == "bool":
            values = numbers(column)
            add(f"{column.name}_sum", total(np.nan_to_num(values)))
            add(
                f"{column.name}_mean",
                pa.array(group_means(codes, values)[groups], from_pandas=True),
            )
        for value in counted_values(column):
            matches = np.asarray(pc.equal(column.values, value).fill_null(False))
            add(f"{column.name}_{value}_count", total(matches).cast(pa.int64()))
    return Table(f"{table.name}_summary", table.path, columns, {}, Format())
