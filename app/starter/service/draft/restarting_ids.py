"""Disambiguates ids that restart in each file, such as order 1 in both January and February."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.event_times import find_event_time
from tondo.app.starter.service.draft.file_rows import FileRows
from tondo.app.starter.service.draft.guidance import (
    FILE_SCOPE,
    ColumnName,
    InitOptions,
    skip_prompt,
)
from tondo.app.starter.service.draft.id_scopes import IdScopes
from tondo.app.starter.service.draft.ids import as_key
from tondo.app.starter.service.draft.key_names import (
    is_entity_name,
    is_primary_key_name,
    key_stem,
    table_stems,
)
from tondo.app.starter.service.draft.links import find_links
from tondo.app.starter.service.draft.prepare_functions import file_label, prefix_ids
from tondo.app.starter.service.draft.steps import ReadFiles
from tondo.app.starter.service.draft.tables import DraftColumn, Table


def prefix_restarting_ids(
    tables: Sequence[Table], target: ColumnName, guidance: InitOptions
) -> list[Table]:
    """Prefixes ids that restart in each file with the file's label, as in ``2025-01/7``.

    Raises BadInput if another table references these ids but its files cannot be matched up.
    """
    suspects = {key: True for key, scope in guidance.within.items() if scope == FILE_SCOPE}
    for table in tables:
        suspects = _find_restarting_ids(table) | suspects
    if not suspects:
        return list(tables)
    links = find_links(tables, target, replace(guidance, ask=skip_prompt))
    tables_by_name = {table.name: table for table in tables}
    visited_columns: set[ColumnName] = set()
    for key in sorted(
        suspects, key=lambda key: (not suspects[key], not is_primary_key_name(*key[::-1]))
    ):
        if key in visited_columns:
            continue
        columns = links.equivalent_keys(key)
        visited_columns |= set(columns)
        owner, label = tables_by_name[key[0]], ".".join(key)
        scopes = {
            guidance.within[linked_column]
            for linked_column in columns
            if linked_column in guidance.within
        }
        if scopes - {FILE_SCOPE} or (
            not scopes and _is_disambiguated(owner, columns, tables_by_name)
        ):
            continue
        issue = f"{key[1]} seems to restart in each file of {owner.name}"
        is_per_file = suspects[key] or guidance.ask_yes_no(f"{issue}. Are ids local to each file?")
        if is_per_file is None:
            tables_by_name[owner.name] = owner.with_note(
                f"Check: {issue}, but equal ids are treated as the same entity. If they are not, "
                f"add --within {label}=file."
            )
        elif is_per_file:
            for name, column in columns:
                _require_same_files(tables_by_name[name], column, owner, key[1])
                tables_by_name[name] = _prefix_column(tables_by_name[name], column)
            example = tables_by_name[owner.name].columns[key[1]].values.drop_null()[0]
            undo_hint = (
                "" if scopes else f" If equal ids are the same entity, add --within {label}=none."
            )
            tables_by_name[owner.name] = tables_by_name[owner.name].with_note(
                f"{key[1]} restarts in each file of {owner.name}, so it is formatted as "
                f"{example}. Use this format in requests too.{undo_hint}"
            )
    return list(tables_by_name.values())


def _find_restarting_ids(table: Table) -> dict[ColumnName, bool]:
    """Maps each id column that may restart per file to whether the evidence is conclusive."""
    if np.count_nonzero(table.file_rows) < 2:
        return {}
    rows, time = FileRows(table), find_event_time(table)
    has_events = bool(time) and not rows.is_file_constant(time)
    suspects = {}
    for name in rows.compared:
        if name not in rows.ids and not (
            is_primary_key_name(name, table.name) and rows.is_row_counter(name)
        ):
            continue
        scopes = IdScopes(table, name, rows.files)
        if not scopes.is_shared or scopes.agrees_across_scopes:
            continue
        # Entities persist, so each file may be a snapshot of the same ones.
        is_entity = any(map(is_entity_name, [name] if key_stem(name) else table_stems(table.name)))
        is_primary = is_primary_key_name(name, table.name)
        if scopes.is_unique and (is_primary or not is_entity):
            is_event = has_events or (bool(key_stem(name)) and not time)
            suspects[table.name, name] = (
                not is_entity
                and is_event
                and (is_primary or (scopes.increases_over_time and scopes.has_per_scope_ranges))
            )
        elif attributes := scopes.attributes(over_time=is_entity):
            suspects[table.name, name] = time in attributes and scopes.increases_over_time
    return suspects


def _is_disambiguated(
    owner: Table, columns: Sequence[ColumnName], tables: dict[str, Table]
) -> bool:
    """Checks whether a lookup table or a shared per-file column already disambiguates the ids."""
    if any(is_primary_key_name(n, t) and tables[t].columns[n].is_unique for t, n in columns):
        return True
    rows = FileRows(owner)
    return len(columns) > 1 and any(
        column.has_key_type
        and column.distinct_count == len(owner.files)
        and rows.is_file_constant(name)
        for name, column in owner.columns.items()
        if all(name in tables[table].columns for table, _ in columns)
    )


def _file_labels(table: Table) -> list[str]:
    return [file_label(path, table.name) for path in table.relative_paths()]


def _require_same_files(table: Table, column: str, owner: Table, key: str) -> None:
    labels, owner_labels = set(_file_labels(table)), set(_file_labels(owner))
    if len(table.files) < 2 or 2 * len(labels & owner_labels) <= min(
        len(labels), len(owner_labels)
    ):
        raise BadInput(
            f"{key} restarts in each file of {owner.name}, and it is not clear which file "
            f"{table.name}.{column} refers to",
            f"Split {table.name} into files named like those of {owner.name}, or continue without "
            f"this link: --link {table.name}.{column}=none. If equal ids are the same entity, add "
            f"--within {owner.name}.{key}=none.",
        )


def _prefix_column(table: Table, name: str) -> Table:
    ids, starts = as_key(table.columns[name]).values, np.cumsum([0, *table.file_rows])
    parts = [
        prefix_ids(pa.table({name: ids[start:end]}), name, label)
        for start, end, label in zip(starts[:-1], starts[1:], _file_labels(table), strict=True)
    ]
    column = DraftColumn(name, "str", pa.concat_tables(parts)[name].combine_chunks())
    prefixed_columns = [
        n for step in table.steps if isinstance(step, ReadFiles) for n in step.per_file
    ]
    return replace(
        table,
        columns={**table.columns, name: column},
        steps=(ReadFiles(table.name, per_file=(*prefixed_columns, name)),),
        changes=(*table.changes, f"adds the file name as a prefix to each {name}"),
    )
