"""Detects numeric foreign keys that are not named like ids, such as ReportsTo."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.guidance import ColumnName, InitOptions
from tondo.app.starter.service.draft.ids import as_key, is_row_id, looks_like_id
from tondo.app.starter.service.draft.key_names import is_primary_key_name, table_stems
from tondo.app.starter.service.draft.links import Links
from tondo.app.starter.service.draft.measures import matching_rows, to_floats
from tondo.app.starter.service.draft.routes import JoinPaths
from tondo.app.starter.service.draft.screening import Screening
from tondo.app.starter.service.draft.steps import AggregateByKey
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.app.starter.service.draft.views import HistoryView, LookupView

_NEAR_TOTAL_FRACTION, _MAX_ROOT_FRACTION = 0.9, 0.01
_MIN_ROWS, _MAX_CODES = 5, 12
_MIN_ID_VALUE = 10_000
_ROLE_NAME_PATTERN = re.compile(
    r"_by$|(assigned|reports|belongs|ship|bill|sold)_?to$|(^|_)(agent|approver|assignee|cashier"
    r"|clerk|creator|doctor|manager|operator|owner|parent|referrer|rep|reviewer|supervisor)$"
)


def find_unlinked_keys(
    tables: Sequence[Table], links: Links, label_column: ColumnName, guidance: InitOptions
) -> dict[ColumnName, str]:
    """Maps each unlinked integer column that looks like a foreign key to a note."""
    tables_by_name = {table.name: table for table in tables}
    resolved_columns = {
        label_column,
        *links.columns(),
        *guidance.keep,
        *guidance.unlinked,
        *guidance.ids,
    }
    reachable_tables, notes = links.reachable_tables(label_column[0]), {}
    self_links = [pair for table in tables for pair in _self_references(table)]
    for source, target in (*_foreign_keys(tables_by_name, links), *self_links):
        column, label = as_key(tables_by_name[source[0]].columns[source[1]]), ".".join(source)
        is_number = column.dtype == "int" and not (looks_like_id(column) or is_row_id(column))
        if is_number and source[0] in reachable_tables and source not in resolved_columns:
            notes[source] = (
                f"{label} is not used as a number, because its values match "
                f"{'.'.join(target)}. If it is a quantity, add --link {label}=none."
            )
    return notes


def _foreign_keys(
    tables: dict[str, Table], links: Links
) -> Iterator[tuple[ColumnName, ColumnName]]:
    """Yields (source, target) column pairs that are probably foreign keys.

    These are the likely links whose key values are too large to be counts, plus the best candidate
    for each key that has no link yet.
    """
    linked_columns = links.columns()
    match_scores: dict[ColumnName, dict[ColumnName, tuple[bool, float]]] = {}
    for link in (link for link in links.possible if link not in links.denied):
        source, target = (as_key(tables[t].columns[n]) for t, n in (link.source, link.target))
        if not target.is_unique or source.is_unique:
            continue
        has_similar_name = any(stem[:4] in source.name for stem in table_stems(link.target[0]))
        coverage = source.distinct_count / target.distinct_count
        has_large_values = target.dtype == "int" and to_floats(target).min() > target.distinct_count
        if link.is_likely and has_large_values:
            yield link.source, link.target
        elif link.target not in linked_columns and (
            link.is_likely or has_similar_name or coverage >= _NEAR_TOTAL_FRACTION
        ):
            match_score = has_similar_name or looks_like_id(source), coverage
            match_scores.setdefault(link.target, {})[link.source] = match_score
    for key, sources in match_scores.items():
        yield from (
            (name, key)
            for name, match_score in sources.items()
            if match_score == max(sources.values())
        )


def _self_references(table: Table) -> Iterator[tuple[ColumnName, ColumnName]]:
    keys = [as_key(c) for name, c in table.columns.items() if is_primary_key_name(name, table.name)]
    key = next((each for each in keys if each.dtype == "int" and each.is_unique), None)
    if key is None or table.rows < _MIN_ROWS:
        return
    for column in map(as_key, table.columns.values()):
        if column.dtype == "int" and column.name != key.name and _is_hierarchy(column, key):
            yield (table.name, column.name), (table.name, key.name)


def _is_hierarchy(column: DraftColumn, key: DraftColumn) -> bool:
    """Checks whether a column is an acyclic parent reference, with nulls as roots.

    An ordinary quantity passes with a probability equal to its null fraction. Nulls must therefore
    be rare, unless the keys are too large to match by accident.
    """
    row_count, root_count = len(key.values), column.values.null_count
    if not root_count or column.distinct_count < 2:
        return False
    if root_count > max(1, _MAX_ROOT_FRACTION * row_count) and to_floats(key).min() <= row_count:
        return False
    parents = np.append(matching_rows([column], [key]), -1)
    if (parents >= 0).sum() < column.non_null_count:
        return False
    for _ in range(row_count.bit_length()):
        parents = parents[parents]
    return bool((parents < 0).all())


def possible_code_notes(
    views: Sequence[HistoryView | LookupView],
    routes: JoinPaths,
    screening: Screening,
    guidance: InitOptions,
) -> Iterator[str]:
    """Reports averaged columns with values 1, 2, 3, …, which may be codes rather than counts."""
    columns = []
    for view in views:
        if isinstance(view, HistoryView):
            columns += [screening.origin(view.table.name, name) for name in view.numbers]
        elif any(isinstance(step, AggregateByKey) for step in view.table.steps):
            columns += [screening.origin(view.table.name, name) for name in view.features]
    label = screening.evidence.outcome.column
    names = [
        f"{table}.{name}"
        for table, name in dict.fromkeys(columns)
        if (table, name) not in guidance.keep | guidance.unlinked and name != label.name
        if (column := routes.tables[table].columns.get(name)) and _may_be_codes(as_key(column))
    ]
    if names:
        yield (
            f"These columns are averaged as quantities: {', '.join(names)}. If a column contains "
            f"codes, mark it as an id, for example: --id {names[0]}."
        )


def quantity_notes(
    inputs: Sequence[ColumnName],
    views: Sequence[HistoryView | LookupView],
    routes: JoinPaths,
    screening: Screening,
    guidance: InitOptions,
) -> Iterator[str]:
    """Lists the integer columns treated as quantities, so the user can spot any ids."""
    columns = [*inputs]
    for view in views:
        used_columns = view.numbers if isinstance(view, HistoryView) else view.features
        columns += [
            screening.origin(view.table.name, n) for n in used_columns if n not in view.categories
        ]
    integer_columns = {
        screening.label(table, name): column
        for table, name in dict.fromkeys(columns)
        if (table, name) not in guidance.keep | guidance.unlinked
        if name != screening.evidence.outcome.column.name and name in routes.tables[table].columns
        if (column := as_key(routes.tables[table].columns[name])).dtype == "int"
        if column.distinct_count > 2
    }
    likely_ids = [
        n
        for n, c in integer_columns.items()
        if _ROLE_NAME_PATTERN.search(c.name) or _looks_like_ids(c)
    ]
    if likely_ids:
        yield (
            "Check: these columns are read as quantities, but may be ids: "
            f"{', '.join(likely_ids)}. If they are, add --id {','.join(likely_ids)}."
        )
    if quantities := [name for name in integer_columns if name not in likely_ids]:
        yield f"Read as quantities: {', '.join(quantities)}. For an id or a code, add --id COLUMN."


def _looks_like_ids(column: DraftColumn) -> bool:
    """Checks for long, unrounded numbers that repeat too often to be measurements."""
    if not _MAX_CODES < column.distinct_count <= column.non_null_count / 3:
        return False
    values = np.unique(np.asarray(column.values.drop_null()))
    has_fixed_width = len(str(values[0])) == len(str(values[-1]))
    return bool(values[0] >= _MIN_ID_VALUE and has_fixed_width and len(np.unique(values % 10)) > 5)


def _may_be_codes(column: DraftColumn) -> bool:
    if column.dtype != "int" or not 2 < column.distinct_count <= _MAX_CODES:
        return False
    values = to_floats(column)
    return bool(np.nanmin(values) == 1 and np.nanmax(values) == column.distinct_count)
