"""Applies the functions of prepare.py to tables, and records the calls for that script."""

from __future__ import annotations

import io
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from typing import Any

import pyarrow as pa

from tondo.features.reading.type_inference import to_logical_type
from tondo.training.drafting.feature_names import to_feature_name
from tondo.training.drafting.profile.measures import category_values, is_numeric
from tondo.training.drafting.steps import functions
from tondo.training.drafting.tables import DraftColumn, Step, Table


@dataclass(frozen=True, slots=True)
class JoinKeys:
    """The key columns on each side of a join."""

    columns: tuple[str, ...]
    other_columns: tuple[str, ...]

    @property
    def pairs(self) -> tuple[tuple[str, str], ...]:
        """The (left, right) pairs of join columns."""
        return tuple(zip(self.columns, self.other_columns, strict=True))


def unused_name(name: str, used_names: Collection[str]) -> str:
    """Returns ``name``, adding a numeric suffix if it is already taken."""
    names = (name, *(f"{name}_{number}" for number in range(2, len(used_names) + 3)))
    return next(candidate for candidate in names if candidate not in used_names)


def run_step(
    table: Table,
    function: Callable[..., pa.Table],
    change: str = "",
    other: Table | None = None,
    **arguments: Any,
) -> Table:
    """Calls a function of ``functions.py`` with the table's rows, and those of ``other``.

    ``change`` describes the result for the user. Without one, the files load as they are.
    """
    # The messages are for those who run prepare.py. The report has its own.
    with redirect_stdout(io.StringIO()), redirect_stderr(io.StringIO()):
        rows = function(*(each.to_arrow() for each in (table, other) if each), **arguments)
    columns = {}
    for name, chunks in zip(rows.column_names, rows.columns, strict=True):
        values, column = chunks.combine_chunks(), table.columns.get(name)
        dtype = to_logical_type(values.type)[0] or ""
        if column is None:
            column = DraftColumn(name, dtype, values, (table.name, name))
        elif not column.values.equals(values):  # an unchanged column keeps its statistics
            column = replace(column, dtype=dtype, values=values)
        columns[name] = column
    return replace(
        table,
        columns=columns,
        steps=(*table.steps, Step(function.__name__, arguments, other.steps if other else ())),
        changes=(*table.changes, change) if change else table.changes,
    )


def with_integer_keys(table: Table, names: Iterable[str]) -> Table:
    """Casts keys such as 3.0 to integers. A source does that too, so the files stay as they are."""
    for column in table.select(names):
        if column.as_key is not column:
            table = run_step(table, functions.cast, column=column.name, dtype="int")
    return table


def with_series_key(table: Table) -> tuple[Table, str]:
    """Adds a key that is the same in all rows, since every view needs one. Returns its name too."""
    for step in (step for step in table.steps if step.function == "add_constant"):
        return table, step.arguments["column"]
    name = unused_name("series", {*table.columns, *table.left_out})
    return run_step(table, functions.add_constant, f"adds the key column {name}", column=name), name


def with_lookups(table: Table, other: Table, join: JoinKeys, names: Mapping[str, str]) -> Table:
    """Left-joins columns from ``other``. ``names`` maps new column names to the originals."""
    change, on = f"includes {', '.join(names)} from {other.name}", dict(join.pairs)
    table = run_step(table, functions.look_up, change, other, name=other.name, on=on, columns=names)
    return table.with_columns(
        replace(other.columns[old], name=new, values=table.columns[new].values)
        for new, old in names.items()
    )


def aggregate_by_key(table: Table, keys: Sequence[str], columns: Iterable[DraftColumn]) -> Table:
    """Returns a table with the count of each key's rows, and sums, means or counts of columns."""
    totals: dict[str, tuple[str, ...]] = {}
    specifications: list[tuple[str, tuple[str, ...]]] = [("count", ("count",))]
    for column in columns:
        name = column.name
        if is_numeric(column) or column.dtype == "bool":
            specifications += [(f"{name}_{kind}", (kind, name)) for kind in ("sum", "mean")]
        specifications += [
            (f"{name}_{v}_count", ("count", name, v)) for v in category_values(column)
        ]
    for name, total in specifications:
        totals[unused_name(to_feature_name(name).casefold(), {*keys, *totals})] = total
    rows = run_step(table, functions.add_up, name=table.name, keys=list(keys), totals=totals)
    columns_by_name = {key: rows.columns[key] for key in keys}
    for name, total in totals.items():
        source = table.columns[total[1]] if total[1:] else None
        origin, is_kept = (source.origin, source.is_kept) if source else ((table.name, ""), False)
        columns_by_name[name] = replace(
            rows.columns[name], origin=origin, is_key=False, is_kept=is_kept
        )
    change = f"aggregates the rows of {table.name} by {' and '.join(keys)}"
    return Table(
        f"{table.name}_summary",
        table.path,
        columns_by_name,
        steps=rows.steps,
        changes=(change, *table.changes),
    )
