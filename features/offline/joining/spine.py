"""Reads a spine, the left side of a point-in-time join, in fixed-size batches."""

from __future__ import annotations

import itertools
from collections.abc import Iterable, Iterator
from dataclasses import replace
from pathlib import Path

import pyarrow as pa

from tondo.features.definitions.horizon import FORECAST_TIME
from tondo.features.definitions.plan import ServicePlan
from tondo.features.errors import BadInput
from tondo.features.frames.files import check_readable
from tondo.features.frames.inputs import cast_input, without_source_hints
from tondo.features.reading.column import ColumnContext, ConversionWarnings
from tondo.features.reading.files import list_data_files
from tondo.features.reading.format import Format
from tondo.features.reading.names import match_columns
from tondo.features.reading.table import MultiFileTable, read_file_batches
from tondo.features.reading.type_inference import to_logical_type
from tondo.features.values.dtypes import DType, arrow_schema
from tondo.features.values.naming import did_you_mean

PART_ROWS = 262_144
"""The rows per spine part. Each part is one task and one Parquet row group."""
EVENT_TIME = "event_time"
"""The default time column of a spine."""


def spine_types(plan: ServicePlan, time_column: str) -> dict[str, DType]:
    """Returns the required spine column types. Raises BadInput on a time column conflict."""
    keys, fields = plan.required_columns
    types = keys | fields
    if types.setdefault(time_column, "time") != "time":
        raise BadInput(
            f"{time_column!r} cannot be the time column: the features require it to have type "
            f"{types[time_column]}",
            "Choose a different column with --time.",
        )
    return types


def spine_parts(
    spine: pa.Table | str | Path,
    plan: ServicePlan,
    time_column: str,
    format: Format | None = None,
    remarks: ConversionWarnings | None = None,
) -> Iterator[pa.Table]:
    """Yields the spine in order, in batches of up to ``PART_ROWS`` rows.

    Columns that the plan reads are converted to its types, as in ingestion. Others keep
    their types, which are inferred for text files. ``remarks`` collects decisions about values.
    Raises NotFound for a missing file, BadInput for missing columns or values of another type.
    """
    types = spine_types(plan, time_column)
    if isinstance(spine, pa.Table):
        _check_columns(spine.column_names, types, time_column)
        yield from repartition([spine])
        return
    matching_fields = {n: t for view in plan.views for n, t in view.matching_fields.items()}
    files, all_types = list_data_files([spine]), matching_fields | plan.optional_columns | types
    # A forecast's time is left as it is written, which shows whether it is a date.
    grid = plan.horizon.grid if plan.horizon else None
    file_types = {name: each for name, each in all_types.items() if not grid or name != time_column}
    rows = MultiFileTable.from_files(files, file_types, format or Format(), remarks)
    time_header = match_columns(Path(spine).name, [time_column], rows.schema.names).get(time_column)
    names = [time_column if name == time_header else name for name in rows.schema.names]
    types |= {name: dtype for name, dtype in all_types.items() if name in names}
    if not (names or _has_rows(rows)):  # such as an empty list in JSON
        yield arrow_schema(types).empty_table()
        return
    for reader in rows.files:
        if reader.schema is not None:
            check_readable(reader.file.name, reader.schema, types)
    _check_columns(names, types, time_column)

    def typed_tables() -> Iterator[pa.Table]:
        column = ColumnContext(Path(spine).name, "", format=rows.format, remarks=rows.remarks)
        for table in itertools.chain(rows.tables(), [rows.schema.empty_table()]):
            columns = dict(zip(names, table.columns, strict=True))
            for name, dtype in types.items():
                column, values = replace(column, name=name), columns[name]
                if name == time_column and grid:
                    columns[name] = cast_input(column, values, dtype, grid)
                elif not _has_type(values, dtype):
                    columns[name] = cast_input(column, values, dtype)
            column = replace(column, first_row=column.first_row + table.num_rows)
            yield pa.table(columns)

    with without_source_hints():
        yield from repartition(typed_tables())


def _has_rows(rows: MultiFileTable) -> bool:
    return any(batch.rows for reader in rows.files for batch in read_file_batches(reader, []))


def _has_type(values: pa.ChunkedArray, dtype: DType) -> bool:
    """Whether a column needs no conversion, so that the result can keep a type such as int8."""
    return to_logical_type(values.type)[0] in (dtype, None)


def repartition(tables: Iterable[pa.Table], size: int = 0) -> Iterator[pa.Table]:
    """Yields the rows in equal-sized parts, or one empty part if there are no rows."""
    size = size or PART_ROWS
    pending_rows: pa.Table | None = None
    has_yielded = False
    for table in tables:
        pending_rows = table if pending_rows is None else pa.concat_tables([pending_rows, table])
        while pending_rows.num_rows >= size:
            yield pending_rows.slice(0, size).combine_chunks()
            pending_rows, has_yielded = pending_rows.slice(size), True
    if pending_rows is not None and (pending_rows.num_rows or not has_yielded):
        yield pending_rows.combine_chunks()


def _check_columns(names: list[str], types: dict[str, DType], time_column: str) -> None:
    for name in types:
        if name not in names:
            column_kind = "time column" if name == time_column else "column"
            hint = did_you_mean(name, names, "columns of the spine")
            if name == time_column == EVENT_TIME:
                hint += " Specify the time column with --time."
            if name == FORECAST_TIME:
                hint = "Add the time that each forecast is for; the time column is when it is made."
            raise BadInput(f"the spine has no {column_kind} {name!r}", hint)
