"""Removes erased rows from a result, whose code may have taken their keys from any column.

This runs after the code, so that its process never gets the secret of the erased keys.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace

from tondo.features.derived.output import VIOLATION_COLUMN, Output, WrittenRows
from tondo.features.derived.row_files import read_row_groups, scratch_layout
from tondo.features.erasures.erased_keys import ErasedKeys
from tondo.features.offline.iceberg.files import remove_files
from tondo.features.offline.tables.data_files import FileLayout, WrittenFile
from tondo.features.values.dtypes import DType


def without_erased_rows(erased: ErasedKeys, output: Output, written: WrittenRows) -> WrittenRows:
    """Rewrites those files of a result that have erased rows."""
    columns = output.source.columns
    with_reason = columns | {VIOLATION_COLUMN: "str"}
    scratch = scratch_layout(output.scratch, with_reason)
    return replace(
        written,
        files=[*_clean_files(erased, written.files, columns, output.layout)],
        unexpected=[*_clean_files(erased, written.unexpected, with_reason, scratch)],
    )


def _clean_files(
    erased: ErasedKeys,
    files: Sequence[WrittenFile],
    columns: Mapping[str, DType],
    layout: FileLayout,
) -> Iterator[WrittenFile]:
    needed = {name: columns[name] for name in erased.needed_columns}
    for file in files:
        if any(erased.mask(rows).any() for rows in read_row_groups(file.path, needed)):
            yield from layout.write(map(erased.drop, read_row_groups(file.path, columns)))
            remove_files([file.path])
        else:
            yield file
