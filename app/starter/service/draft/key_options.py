"""Parses the --within, --id and --duplicates options."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.column_names import find_column, find_table
from tondo.app.starter.service.draft.guidance import (
    FILE_SCOPE,
    ColumnName,
    InitOptions,
    find_option_column,
    split_names,
)
from tondo.app.starter.service.draft.tables import Table


def with_key_options(
    guidance: InitOptions,
    tables: Sequence[Table],
    label_column: ColumnName,
    *,
    within: Sequence[str],
    ids: Sequence[str],
    duplicates: Sequence[str],
) -> InitOptions:
    """Adds the key options to ``guidance``. Raises BadInput for invalid options."""
    id_columns = frozenset(
        find_option_column(tables, label_column, name, "--id") for name in split_names(ids)
    )
    if conflicts := id_columns & guidance.keep:
        raise BadInput(
            f"--id and --keep cannot both be used for {'.'.join(min(conflicts))}",
            "Remove one of the two options.",
        )
    return replace(
        guidance,
        ids=id_columns,
        within=dict(_parse_within_option(text, tables, label_column) for text in within),
        drops_duplicates=dict(_parse_duplicates_option(text, tables) for text in duplicates),
    )


def _parse_within_option(
    text: str, tables: Sequence[Table], label_column: ColumnName
) -> tuple[ColumnName, str]:
    left, _, right = (part.strip() for part in text.partition("="))
    hint = "Use --within ID=COLUMN, --within ID=file or --within ID=none."
    if not (left and right):
        raise BadInput(f"--within {text} must specify an id and its scope", hint)
    key = find_option_column(tables, label_column, left, "--within")
    table = next(table for table in tables if table.name == key[0])
    if right.casefold() == "none":
        return key, ""
    if right.casefold() == "file" and "file" not in table.columns:
        if len(table.files) < 2:
            raise BadInput(f"table {table.name} has only one file", f"Remove --within {text}.")
        return key, FILE_SCOPE
    if find_column([table], right, "--within")[1].name == key[1]:
        raise BadInput(f"--within {text} must use two different columns", hint)
    return key, find_option_column([table], label_column, right, "--within")[1]


def _parse_duplicates_option(text: str, tables: Sequence[Table]) -> tuple[str, bool]:
    name, _, action = (part.strip() for part in text.rpartition("="))
    if not name or action not in ("drop", "keep"):
        example = tables[0].name
        raise BadInput(
            f"--duplicates {text} must specify a table and either drop or keep",
            f"For example, pass --duplicates {example}=drop or --duplicates {example}=keep.",
        )
    return find_table(tables, name).name, action == "drop"
