"""Handles ids that recur in several files of a table: as later versions, or as other things."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.training.drafting.link.inference import find_links
from tondo.training.drafting.options.arguments import FILE_SCOPE, InitOptions, skip_prompt
from tondo.training.drafting.profile.event_times import find_event_time
from tondo.training.drafting.profile.key_names import (
    is_entity_name,
    is_primary_key_name,
    may_be_id_name,
    table_stems,
)
from tondo.training.drafting.profile.measures import (
    combine_codes,
    count_groups,
    count_keys,
)
from tondo.training.drafting.steps import functions
from tondo.training.drafting.steps.functions import file_label, prefix_ids
from tondo.training.drafting.steps.running import run_step
from tondo.training.drafting.tables import Step, Table


def resolve_file_ids(tables: Sequence[Table], options: InitOptions) -> list[Table]:
    """Applies ``--within ID=file``, and lets a later file's row replace that of an earlier one.

    Raises BadInput if another table refers to ids per file, but has no matching files.
    """
    by_name = {table.name: table for table in tables}
    for key in (key for key, scope in options.within.items() if scope == FILE_SCOPE):
        links = find_links(tables, replace(options, ask=skip_prompt))
        for name, column in links.equivalent_keys(key):
            _require_same_files(by_name[name], column, by_name[key[0]], key[1])
            by_name[name] = _prefix_column(by_name[name], column)
    return [_resolve_repeats(table, options) for table in by_name.values()]


def _resolve_repeats(table: Table, options: InitOptions) -> Table:
    """Handles a primary key that is unique in each file, but not in all of them."""
    names = [n for n in table.columns if is_primary_key_name(n, table.name) and may_be_id_name(n)]
    if len(table.file_rows) < 2 or not names or options.drops_duplicates.get(table.name) is False:
        return table
    key, time = table.columns[names[0]].as_key, find_event_time(table)
    files = np.repeat(np.arange(len(table.file_rows)), table.file_rows)
    repeats = table.rows - key.distinct_count
    if (
        not (key.has_key_type and repeats)
        or count_groups(combine_codes(key.codes, files)) < table.rows
    ):
        return table
    same = [key.name, *filter(None, [time])]
    replaced = table.rows - count_keys(table, same)
    # Rows of the main table without a time may be snapshots, each with its own label.
    if 2 * replaced > repeats and (time or table.name != options.main) and table.is_complete:
        change = f"has only the last file's row for each {' and '.join(same)}"
        message = f"{table.name} repeats {replaced:,} rows from earlier files, and {change}"
        hint = f"If each file numbers its own rows, add --within {table.name}.{key.name}=file."
        table = run_step(table, functions.drop_duplicates, change, columns=same)
        return table.with_findings(Finding("inferred", message, hint, table.name))
    is_entity = any(map(is_entity_name, [key.name, *table_stems(table.name)]))
    if not time or is_entity or (table.name, key.name) in options.within:
        return table
    return table.with_findings(
        Finding(
            "uncertain-key",
            f"{key.name} seems to restart in each file of {table.name}, but equal ids are merged",
            f"To keep them apart, add --within {table.name}.{key.name}=file.",
            table.name,
        )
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
            f"this link: --link {table.name}.{column}=none.",
        )


def _prefix_column(table: Table, name: str) -> Table:
    ids, starts = table.columns[name].as_key.values, np.cumsum([0, *table.file_rows])
    parts = [
        prefix_ids(pa.table({name: ids[start:end]}), name, label)
        for start, end, label in zip(starts[:-1], starts[1:], _file_labels(table), strict=True)
    ]
    values = pa.concat_tables(parts)[name].combine_chunks()
    arguments = table.steps[0].arguments
    return replace(
        table.with_columns([replace(table.columns[name], dtype="str", values=values)]),
        steps=(Step("read", {**arguments, "per_file": [*arguments.get("per_file", ()), name]}),),
        changes=(*table.changes, f"has the file's name before each {name}, as in {values[0]}"),
    )
