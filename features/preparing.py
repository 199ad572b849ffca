"""Functions for scripts that prepare tables, such as the prepare.py that `tondo init` writes.

Projects import this module by name, so it must stay compatible, unlike the readers behind it.
"""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.features.errors import BadInput, NotFound, TondoError
from tondo.features.reading.file_order import file_order
from tondo.features.reading.file_ranges import range_remarks
from tondo.features.reading.files import DataFile, data_files, omission_remarks
from tondo.features.reading.format import Format
from tondo.features.reading.names import header_remarks
from tondo.features.reading.spelled_dates import month_number
from tondo.features.reading.table import TypedRows
from tondo.features.system.boundary import boundary
from tondo.features.values.dtypes import dtype_of, to_arrow

__all__ = ["TondoError", "month_number", "read_files", "read_table"]


@boundary
def read_table(
    paths: str | Path | Sequence[str | Path], schema: Mapping[str, Any], **options: Any
) -> pa.Table:
    """Reads files and folders into one table, the same way as `tondo features ingest`.

    Raises BadInput if a file is missing a column or has a value of the wrong type. Lesser problems
    are issued as Python warnings.

    Args:
        paths: The files or folders to read.
        schema: The type of each column, by name.
        **options: The format options that ``Source`` accepts, such as ``times=``.
    """
    paths = [paths] if isinstance(paths, str | Path) else paths
    parts = []
    for file in data_files(paths):
        table, remarks = _read(_open(file, schema, options))
        parts.append(table)
        for text in remarks:
            warnings.warn(text, stacklevel=3)
    return pa.concat_tables(parts).combine_chunks()


@boundary
def read_files(
    folder: str | Path, name: str, schema: Mapping[str, Any], **options: Any
) -> tuple[dict[Path, pa.Table], list[str]]:
    """Reads a table's files, and returns the rows by file (oldest first) and any warnings.

    The first is the file ``name``.csv (or another format) in ``folder``. Those in the subfolder
    ``name`` follow, sorted by the years, months and numbers in their names. Raises NotFound if
    there are none, and BadInput as ``read_table`` does.
    """
    folder = Path(folder)
    paths = [*sorted(folder.glob(f"{name}.*")), *folder.glob(name)]
    paths = [path for path in paths if path.is_file() or any(path.iterdir())]
    if not paths:
        raise NotFound(f"{folder} has no files for the table {name}", f"Add {name}.csv to it.")
    files = [file for file in data_files(paths) if not file.name.startswith("~$")]  # Excel's locks
    order = file_order(file.path for file in files)
    files.sort(key=lambda file: (file.path.parent != folder, order(file.path)))
    parts, remarks = {}, [*omission_remarks(paths)]
    headers: dict[str, dict[str, str]] = {column: {} for column in schema}
    for file in files:
        rows = _open(file, schema, options)
        parts[file.path], file_remarks = _read(rows)
        remarks += file_remarks
        for column, header in rows.names.items():
            headers[column][str(file.path)] = header
    remarks += [text for each in headers.values() for text in header_remarks(each)]
    return parts, [*remarks, *range_remarks(parts)]


def _open(file: DataFile, schema: Mapping[str, Any], options: Mapping[str, Any]) -> TypedRows:
    types = {name: dtype_of(kind) for name, kind in schema.items()}
    return TypedRows.of(file, types, Format(**options))


def _read(rows: TypedRows) -> tuple[pa.Table, list[str]]:
    file, schema = rows.file, rows.schema
    # A JSON file has no header: an object may leave out any field.
    if file.kind != "json" and (missing := sorted(set(schema) - set(rows.columns))):
        raise BadInput(
            f"{file.path} lacks these columns: {', '.join(missing)}",
            "Add them to the file, or remove them from the schema.",
        )
    empty = pa.schema([(name, to_arrow(dtype)) for name, dtype in schema.items()]).empty_table()
    table = pa.concat_tables([empty, *rows.tables()])
    remarks = [*rows.remarks.texts()]
    if rows.others:
        remarks.append(f"these columns are not read: {', '.join(rows.others)}")
    if blank := [name for name in schema if table[name].null_count == len(table) > 0]:
        remarks.append(f"no row has {', '.join(blank)}")
    return table, [text if file.name in text else f"{file.name}: {text}" for text in remarks]
