"""Explains why columns were excluded from the generated project."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.starter.service.draft.guidance import ColumnName
from tondo.app.starter.service.draft.ids import is_named_id
from tondo.app.starter.service.draft.key_names import is_id_name
from tondo.app.starter.service.draft.preparing import counted_values
from tondo.app.starter.service.draft.routes import Routes
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.steps import AddPeriodEnd, AddTime, DropLater
from tondo.app.starter.service.draft.tables import Column, Table
from tondo.app.starter.service.draft.unread_times import looks_like_short_dates
from tondo.app.starter.service.draft.views import Facts, History

NO_FEATURE = "init generates no feature for it. To use it, add one to definitions.py"
"""The fallback reason for omitting a column."""
_EQUAL_COUNTS_REASON = (
    "each of its values occurs equally often for every key. If it identifies a metric, then sums "
    "and means mix different metrics: pivot the table to one column per value"
)


def explain_omissions(
    tables: Sequence[Table],
    inputs: Sequence[ColumnName],
    views: Sequence[History | Facts],
    routes: Routes,
    screening: Screening,
) -> None:
    """Records an exclusion reason for each column that is neither in ``inputs`` nor in a view."""
    names = routes.tables_leading_to([table.name for table in tables])
    keys = [end for pair in routes.followed if pair[1][0] in names for end in pair]
    columns = [*inputs, *keys, *(column for view in views for column in _view_columns(view))]
    for table in (*tables, *(view.table for view in views)):
        source = screening.origin(table.name, next(iter(table.columns)))[0]
        columns += [(source, name) for name in _time_columns(table)]
    used_origins = {screening.origin(*column) for column in columns}
    for table in tables:
        for name, column in table.columns.items():
            if (table.name, name) not in used_origins:
                screening.leave_out(table.name, name, _omission_reason(table, column, routes))


def _view_columns(view: History | Facts) -> list[ColumnName]:
    names = view.features if isinstance(view, Facts) else [*view.numbers, *view.categories]
    return [(view.table.name, name) for name in (*view.keys, view.time, *names)]


def _time_columns(table: Table) -> Iterator[str]:
    """Yields the columns from which a prepared table's event time is derived."""
    for step in table.steps:
        match step:
            case AddTime():
                yield from (step.column, *(name for _, name in step.parts))
            case AddPeriodEnd():
                yield step.start
            case DropLater():
                yield step.time


def _omission_reason(table: Table, column: Column, routes: Routes) -> str:
    name = column.name
    if not column.known:
        return "it has no values"
    if "<" in column.dtype:
        return "init does not derive features from lists in linked tables"
    if column.distinct < 2:
        return "it has only one value"
    if column.dtype == "time":
        return "it is a timestamp other than the table's event time"
    if (table.name, name) in routes.ids and column.dtype == "str" and not is_named_id(column):
        return "it is treated as a key, since another table has the same values"
    if (table.name, name) in routes.ids or (is_id_name(name) and column.is_key):
        return "it is an id"
    if is_named_id(column):
        hint = f". If it is a quantity, add --keep {table.name}.{name}"
        return "its name suggests an id" + (hint if column.dtype == "int" else "")
    if routes.is_id(table.name, name):
        return "all of its values are unique"
    if looks_like_short_dates(name, column.values):
        return "its values may be timestamps"
    if counted_values(column):
        return (
            _EQUAL_COUNTS_REASON if _has_constant_counts((table.name, name), routes) else NO_FEATURE
        )
    if column.dtype == "str":
        return f"it has too many distinct values: {column.distinct:,} in {column.known:,} cells"
    return NO_FEATURE


def _has_constant_counts(origin: ColumnName, routes: Routes) -> bool:
    """Checks whether a column's per-value counts are the same for every key."""
    counts = [
        column
        for table in routes.tables.values()
        for name, column in table.columns.items()
        if routes.origins.get((table.name, name)) == origin and column.dtype == "int"
    ]
    return bool(counts) and all(column.distinct < 2 for column in counts)
