"""Explains why columns were excluded from the generated project."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from tondo.app.starter.service.draft.guidance import ColumnName
from tondo.app.starter.service.draft.ids import looks_like_id
from tondo.app.starter.service.draft.key_names import is_id_name
from tondo.app.starter.service.draft.preparing import category_values
from tondo.app.starter.service.draft.routes import JoinPaths
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.steps import AddPeriodEnd, AddTime, DropLaterRows
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.app.starter.service.draft.unread_times import looks_like_short_dates
from tondo.app.starter.service.draft.views import HistoryView, LookupView

NO_FEATURE_REASON = "init generates no feature for it. To use it, add one to definitions.py"
"""The fallback reason for omitting a column."""
_EQUAL_COUNTS_REASON = (
    "each of its values occurs equally often for every key. If it identifies a metric, then sums "
    "and means mix different metrics: pivot the table to one column per value"
)


def explain_omissions(
    tables: Sequence[Table],
    inputs: Sequence[ColumnName],
    views: Sequence[HistoryView | LookupView],
    routes: JoinPaths,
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
                screening.exclude(table.name, name, _omission_reason(table, column, routes))


def _view_columns(view: HistoryView | LookupView) -> list[ColumnName]:
    names = view.features if isinstance(view, LookupView) else [*view.numbers, *view.categories]
    return [(view.table.name, name) for name in (*view.keys, view.time, *names)]


def _time_columns(table: Table) -> Iterator[str]:
    """Yields the columns from which a prepared table's event time is derived."""
    for step in table.steps:
        match step:
            case AddTime():
                yield from (step.column, *(name for _, name in step.parts))
            case AddPeriodEnd():
                yield step.start
            case DropLaterRows():
                yield step.time


def _omission_reason(table: Table, column: DraftColumn, routes: JoinPaths) -> str:
    name = column.name
    if not column.non_null_count:
        return "it has no values"
    if "<" in column.dtype:
        return "init does not derive features from lists in linked tables"
    if column.distinct_count < 2:
        return "it has only one value"
    if column.dtype == "time":
        return "it is a timestamp other than the table's event time"
    if (table.name, name) in routes.ids and column.dtype == "str" and not looks_like_id(column):
        return "it is treated as a key, since another table has the same values"
    if (table.name, name) in routes.ids or (is_id_name(name) and column.has_key_type):
        return "it is an id"
    if looks_like_id(column):
        hint = f". If it is a quantity, add --keep {table.name}.{name}"
        return "its name suggests an id" + (hint if column.dtype == "int" else "")
    if routes.is_id(table.name, name):
        return "all of its values are unique"
    if looks_like_short_dates(name, column.values):
        return "its values may be timestamps"
    if category_values(column):
        return (
            _EQUAL_COUNTS_REASON
            if _has_constant_counts((table.name, name), routes)
            else NO_FEATURE_REASON
        )
    if column.dtype == "str":
        return (
            f"it has too many distinct values: {column.distinct_count:,} in "
            f"{column.non_null_count:,} cells"
        )
    return NO_FEATURE_REASON


def _has_constant_counts(origin: ColumnName, routes: JoinPaths) -> bool:
    """Checks whether a column's per-value counts are the same for every key."""
    counts = [
        column
        for table in routes.tables.values()
        for name, column in table.columns.items()
        if routes.origins.get((table.name, name)) == origin and column.dtype == "int"
    ]
    return bool(counts) and all(column.distinct_count < 2 for column in counts)
