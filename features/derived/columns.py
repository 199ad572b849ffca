"""Checks a result's columns against the source's schema, and converts them as ingest does."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

import pyarrow as pa

from tondo.features.definitions.sources import Source
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import AmbiguousValue, ColumnContext, ConversionWarnings
from tondo.features.reading.type_inference import is_naive_time_type
from tondo.features.values.dtypes import DType
from tondo.features.values.naming import did_you_mean


class ResultColumn(NamedTuple):
    """A column that the code returns.

    ``dtype`` is None if unsupported. It has ``naive`` for times without a zone, and ``null`` if
    there are no values to tell the type from. ``native_type`` is the engine's name for the type.
    """

    name: str
    dtype: str | None
    native_type: str


def result_schema(source: Source, columns: Sequence[ResultColumn]) -> dict[str, DType]:
    """Returns the declared or inferred schema. Raises DefinitionError if the result won't fit."""
    names = [column.name for column in columns]
    required_names = [*(source.schema or source.named_columns)]
    _check_names(source, required_names, names)
    schema: dict[str, DType] = {}
    for name, dtype, native_type in columns:
        if name not in required_names and (source.schema or name.startswith("__")):
            continue
        context = f"column {name!r} of source {source.name!r}"
        if [other.lower() for other in names].count(name.lower()) > 1:
            raise DefinitionError(f"{context} is returned twice", "Rename or omit one of them.")
        if dtype is None:
            raise DefinitionError(
                f"{context} has the unsupported type {native_type}",
                "Return a number, string, bool or time, or a list of them. Convert an interval to "
                "seconds, and a struct to one column per field.",
            )
        if "naive" in dtype and source.format.zone is None:
            raise _missing_zone_error(source, name)
        if "null" in dtype and source.schema is None:
            raise DefinitionError(
                f"{context} has no values to infer its type from", "Declare schema={…}."
            )
        schema[name] = dtype.replace("naive", "time")
    return schema if source.schema is None else source.columns


def convert_rows(source: Source, rows: pa.Table, warnings: ConversionWarnings) -> pa.Table:
    """Returns the source's columns in their declared types. Raises BadInput for a lossy cast."""
    _check_names(source, list(source.columns), rows.column_names)
    columns = {}
    for name, dtype in source.columns.items():
        context = ColumnContext(
            f"the result for {source.name!r}", name, format=source.format, remarks=warnings
        )
        try:
            columns[name] = cast_column(context, rows[name], dtype)
        except AmbiguousValue as error:  # its hint names the options of `ingest`
            if is_naive_time_type(rows[name].type):
                raise _missing_zone_error(source, name) from None
            raise BadInput(error.what, f"Convert the column to {dtype} in your code.") from None
    return pa.table(columns)


def _check_names(source: Source, required_names: Sequence[str], names: Sequence[str]) -> None:
    for name in required_names:
        if name not in names:
            raise DefinitionError(
                f"the result for {source.name!r} has no column {name!r}",
                did_you_mean(name, names, "columns"),
            )


def _missing_zone_error(source: Source, column: str) -> DefinitionError:
    return DefinitionError(
        f"column {column!r} of source {source.name!r} has dates or times without a time zone",
        'Add times="UTC" to the Source, or the zone that they are in.',
    )
