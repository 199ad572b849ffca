"""Converts between in-memory tables and the files that operations read and write."""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

import pyarrow as pa

from tondo.app.client.input_files import as_paths
from tondo.app.data.features import skipped_column_warnings
from tondo.app.errors import TondoError
from tondo.features.findings import Finding
from tondo.features.frames.files import (
    restore_columns,
    restore_string_views,
    to_storable_table,
    with_row_numbers,
)
from tondo.features.frames.frame import read_frame
from tondo.features.reading.files import skipped_file_warnings
from tondo.features.reading.names import normalize_name

if TYPE_CHECKING:
    from tondo.app.data.features import IngestResult


def to_arrow_table(rows: Any) -> pa.Table:
    """Converts tabular data to an Arrow table, dropping any unnamed pandas index.

    See ``read_frame`` for supported inputs. Raises BadInput if the input is not tabular or a column
    has mixed types.
    """
    frame = read_frame(rows)
    for column in frame.columns:
        if column.problem is not None:
            raise column.problem
    return to_storable_table(frame)


def with_added_columns(
    rows: Any, out: Path, write: Callable[[Any, Path], object], *, may_drop_rows: bool = False
) -> pa.Table:
    """Runs ``write(rows, out)``, which appends columns, and returns the output as a table.

    For in-memory input, the original column types are preserved.
    """
    if rows is None or as_paths(rows):
        write(rows, out)
        return read_arrow(out)
    frame = with_row_numbers(read_frame(rows)) if may_drop_rows else read_frame(rows)
    write(frame, out)
    return restore_columns(frame, read_arrow(out))


def ingest_valid_columns(
    rows: Any, load: Callable[[Any, Sequence[Finding]], IngestResult]
) -> IngestResult:
    """Calls ``load`` to ingest the rows, skipping in-memory columns with mixed types.

    ``load`` also gets the findings about skipped columns and files. Raises BadInput with the
    offending value if the source requires a skipped column.
    """
    if rows is None or as_paths(rows):
        # The client reports skipped files, because they are never uploaded.
        return load(rows, [*skipped_file_warnings(as_paths(rows))])
    frame = read_frame(rows)
    column_errors = {column.name: column.problem for column in frame.columns if column.problem}
    readable_columns = [
        restore_string_views(column) for column in frame.columns if column.name not in column_errors
    ]
    if column_errors and not readable_columns:
        raise next(iter(column_errors.values()))
    problems = {name: problem.what for name, problem in column_errors.items()}
    try:
        report = load(replace(frame, columns=readable_columns), skipped_column_warnings(problems))
    except TondoError as error:
        error_columns = {normalize_name(name) for name in re.findall(r"'([^']+)'", error.what)}
        for name, problem in column_errors.items():
            if normalize_name(name) in error_columns:
                raise problem from None
        raise
    if not column_errors:
        return report
    skipped_columns = {**report["leftOut"], **problems}
    return {**report, "ignored": list(skipped_columns), "leftOut": skipped_columns}


def read_arrow(file: Path) -> pa.Table:
    """Reads an Arrow file into memory; the file may be removed afterwards."""
    with pa.OSFile(str(file), "rb") as source, pa.ipc.open_file(source) as reader:
        return reader.read_all()
