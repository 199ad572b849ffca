"""Functions for scripts that prepare tables, such as the prepare.py that `tondo init` writes.

Projects import this module by name, so it must stay compatible, unlike the readers behind it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.features.boundary import boundary
from tondo.features.dtypes import dtype_of, to_arrow
from tondo.features.errors import BadInput, TondoError
from tondo.features.reading.files import data_files
from tondo.features.reading.format import Format
from tondo.features.reading.spelled_dates import month_number
from tondo.features.reading.table import TypedRows

__all__ = ["TondoError", "month_number", "read_table"]


@boundary
def read_table(
    paths: str | Path | Sequence[str | Path], schema: Mapping[str, Any], **options: Any
) -> pa.Table:
    """Reads files and folders into one table, as `tondo features ingest` would read them.

    ``options`` are those of a ``Source``, such as ``times=``. Raises BadInput if a file lacks a
    column, or has a value that does not fit its type.
    """
    paths = [paths] if isinstance(paths, str | Path) else paths
    schema = {name: dtype_of(kind) for name, kind in schema.items()}
    pieces = [pa.schema([(name, to_arrow(dtype)) for name, dtype in schema.items()]).empty_table()]
    for file in data_files(paths):
        rows = TypedRows.of(file, schema, Format(**options))
        # A JSON file has no header: an object may leave out any field.
        if file.kind != "json" and (missing := sorted(set(schema) - set(rows.columns))):
            raise BadInput(
                f"{file.path} lacks these columns: {', '.join(missing)}",
                "Add them to the file, or remove them from the schema.",
            )
        pieces += rows.tables()
    return pa.concat_tables(pieces).combine_chunks()
