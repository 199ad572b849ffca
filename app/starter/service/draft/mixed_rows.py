"""Warns about linked rows that are outdated, deleted or belong to a different owner type."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence

from tondo.app.starter.service.draft.findings import format_examples
from tondo.app.starter.service.draft.key_names import is_primary_key_name, key_stem, table_stems
from tondo.app.starter.service.draft.measures import is_unique
from tondo.app.starter.service.draft.routes import JoinPaths
from tondo.app.starter.service.draft.tables import Table
from tondo.app.starter.service.draft.views import LookupView

_TYPE_COLUMN_PATTERN = re.compile(r"(.*?)_?(?:type|kind|class|model|table)(?:_?(?:id|name|code))?")
_GENERIC_OWNER_PATTERN = re.compile(
    r".{3,}able|object|entity|record|resource|res|target|parent|owner|ref"
)
_STALE_FLAG_PATTERN = re.compile(
    r"(?:\w*_)?(?:is_?)?(?:deleted|removed|archived|voided|superseded|obsolete|discarded)"
    r"(?:_?(?:at|on|date|flag|ind|yn))?"
    r"|(?:is_?)?(?:current|latest|newest|delete|del)(?:_?(?:row|record|version))?"
    r"(?:_?(?:flag|flg|ind|yn))?"
)
_VERSION_COLUMN_PATTERN = re.compile(
    r"(?:is_?)?(?:active|valid)(?:_?flag)?|(?:row_)?(?:version|revision)(?:_no)?"
)
_MAX_TYPES = 50


def mixed_row_notes(
    tables: Sequence[Table],
    routes: JoinPaths,
    unused_tables: Collection[str],
    facts: Sequence[LookupView],
) -> Iterator[str]:
    """Yields warnings about polymorphic keys and stale rows in the project's joins."""
    tables_by_name = {table.name: table for table in tables}
    lookup_tables = {view.table.name for view in facts}
    for left_name, right_name, join in routes.joins_in_use(unused_tables):
        left_table, right_table = tables_by_name[left_name], tables_by_name[right_name]
        yield from _polymorphic_notes(left_table, join.columns, right_table, join.other_columns[-1])
        yield from _polymorphic_notes(right_table, join.other_columns, left_table, join.columns[-1])
        if right_name not in lookup_tables:
            yield from _stale_row_notes(right_table, join.other_columns)


def _polymorphic_notes(
    table: Table, keys: Sequence[str], other_table: Table, other_key: str
) -> Iterator[str]:
    """Warns about a polymorphic key, whose target depends on a type column."""
    key, target_stems = keys[-1], {key_stem(other_key)} - {""} or table_stems(other_table.name)
    if key_stem(key) in {"", *target_stems, *table_stems(table.name)}:
        return
    for name, column in table.columns.items():
        match = _TYPE_COLUMN_PATTERN.fullmatch(name)
        if (
            not match
            or name in keys
            or not (column.has_key_type and 1 < column.distinct_count <= _MAX_TYPES)
        ):
            continue
        types = [str(value) for value in column.values.drop_null().unique().to_pylist()]
        references_table = any(
            key_stem(re.split(r"\W", type_name.casefold())[-1]) in target_stems
            for type_name in types
        )
        has_same_stem = key_stem(match[1]) == key_stem(key)
        is_generic = match[1] in ("content", key_stem(key)) and _GENERIC_OWNER_PATTERN.fullmatch(
            key_stem(key)
        )
        if references_table or has_same_stem or is_generic:
            yield (
                f"Check: {table.name}.{key} is linked to {other_table.name}.{other_key} "
                f"regardless of column {name} ({format_examples(types)}). If that column selects "
                f"the referenced table, unrelated rows are matched: clear {key} in the rows of the "
                "other types, and run init again."
            )


def _stale_row_notes(table: Table, keys: Sequence[str]) -> Iterator[str]:
    """Warns if aggregates include rows that are flagged as outdated or deleted."""
    if not set(keys) <= table.columns.keys() or is_unique(table, keys):
        return
    is_entity_table = is_primary_key_name(keys[-1], table.name)
    for name, column in table.columns.items():
        is_stale_flag = _STALE_FLAG_PATTERN.fullmatch(name) and (
            column.dtype == "time" or column.distinct_count <= 2
        )
        is_version = is_entity_table and _VERSION_COLUMN_PATTERN.fullmatch(name)
        if (is_stale_flag or is_version) and column.distinct_count + bool(
            column.values.null_count
        ) > 1:
            yield (
                f"Check: all rows of {table.name} with the same {' and '.join(keys)} are used, "
                f"regardless of column {name}. If that column marks old versions or deletions, "
                "remove the rows that were no longer valid at prediction time, and run init again."
            )
