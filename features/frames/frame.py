"""Converts data frames and Python containers to Arrow columns."""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput, TondoError
from tondo.features.findings.reporting import warn_once_about_nan
from tondo.features.frames.columns import FrameColumn, read_column
from tondo.features.frames.single_use import read_once
from tondo.features.frames.values import is_library_instance, is_nan, python_value
from tondo.features.reading.casts import arrow_type_kind
from tondo.features.reading.names import duplicate_names, is_pandas_index
from tondo.features.reading.unnamed import name_columns
from tondo.features.system.boundary import is_from_user_code, summarize_exception
from tondo.features.values.rows import ROW_HINT, not_a_row_error

_TIME_INDEX_TYPES = ("date", "datetime", "datetime64", "period")
_TABLE_HINT = "Pass a pandas or Polars frame, an Arrow table, or a list of dictionaries."


@dataclass(frozen=True, slots=True)
class Frame:
    """An in-memory columnar table. Named pandas index levels are included as columns."""

    columns: Sequence[FrameColumn]
    rows: int
    has_unnamed_times: bool = False
    """Whether times were left out because they are in a pandas index without a name."""


def read_frame(rows: Any) -> Frame:
    """Converts a table, a mapping of columns, an iterable of rows or one row to a Frame.

    Raises BadInput for unsupported input or duplicate column names.
    """
    if isinstance(rows, Frame):
        return rows
    if is_library_instance("pandas", rows, "Series"):
        return read_frame([_series_to_row(rows)] if _is_pandas_row(rows) else rows.to_frame())
    if is_library_instance("pandas", rows, "DataFrame"):
        return _from_pandas(rows)
    if is_library_instance("polars", rows, "LazyFrame"):
        return read_frame(_collect_lazy_rows(rows, rows.collect))
    if is_library_instance("polars", rows, "Series"):
        is_struct = is_library_instance("polars", rows.dtype, "Struct")
        return read_frame(rows.struct.unnest() if is_struct else rows.to_frame())
    if is_library_instance("polars", rows, "DataFrame"):
        return _from_columns([(column.name, column) for column in rows.get_columns()], rows.height)
    if isinstance(rows, Mapping):
        return _from_mapping(rows)
    if isinstance(rows, np.ndarray) and rows.dtype.names:
        return _from_mapping({name: rows[name] for name in rows.dtype.names})
    if is_library_instance("pyarrow", rows, "Dataset", "Scanner"):
        return read_frame(_collect_lazy_rows(rows, rows.to_table))
    if is_library_instance("ray", rows, "Dataset"):
        return read_frame(_collect_lazy_rows(rows, lambda: _collect_blocks(rows)))
    if _is_arrow(rows) and not isinstance(rows, Sequence):
        table = _collect_lazy_rows(rows, lambda: read_once(rows, pa.table))
        return _from_columns([*zip(table.column_names, table.columns, strict=True)], table.num_rows)
    if isinstance(rows, Iterable) and not isinstance(rows, str | bytes):
        return _from_rows(read_once(rows, _to_mappings))
    raise BadInput(f"cannot read rows of type {type(rows).__name__} as a table", _TABLE_HINT)


def is_table(rows: Any) -> bool:
    """Checks whether ``rows`` is a data frame, Arrow table or structured array."""
    if isinstance(rows, Mapping | Sequence):
        return False
    return (
        _is_arrow(rows)
        or is_library_instance("pandas", rows, "DataFrame", "Series")
        or is_library_instance("polars", rows, "LazyFrame")
        or is_library_instance("pyarrow", rows, "Dataset", "Scanner")
        or is_library_instance("ray", rows, "Dataset")
        or (isinstance(rows, np.ndarray) and bool(rows.dtype.names))
    )


def has_unnamed_time_index(rows: Any) -> bool:
    """Checks whether a pandas frame has times in an index that ``read_frame`` ignores."""
    if not is_library_instance("pandas", rows, "DataFrame", "Series"):
        return False
    levels = map(rows.index.get_level_values, range(rows.index.nlevels))
    return any(level.name is None and level.inferred_type in _TIME_INDEX_TYPES for level in levels)


def read_rows(rows: Any, required_columns: Collection[str] | None = None) -> list[dict[str, Any]]:
    """Converts any input that ``read_frame`` accepts to dictionaries of Python values.

    Also raises BadInput if a ``required_columns`` column (default: all) has mixed types.
    """
    if isinstance(rows, Iterable) and not (
        is_table(rows) or isinstance(rows, Mapping | str | bytes)
    ):
        return [python_value(row) for row in read_once(rows, _to_mappings)]
    frame = read_frame(rows)
    columns = {}
    for column in frame.columns:
        if required_columns is None or column.name in required_columns:
            if column.problem is not None:
                raise column.problem
            columns[column.name] = _floor_to_micros(column.stored).to_pylist()
        else:
            columns[column.name] = [None] * frame.rows
    return [{name: values[row] for name, values in columns.items()} for row in range(frame.rows)]


def read_row(
    name: str, row: Any, required_columns: Collection[str] | None = None
) -> dict[str, Any]:
    """Converts a mapping, series or one-row table to a dictionary of Python values.

    ``name`` is the argument name to use in errors. Raises BadInput for any other input.
    """
    if is_table(row) and not (is_library_instance("pandas", row, "Series") and _is_pandas_row(row)):
        rows = read_rows(row, required_columns)
        if len(rows) != 1:
            raise BadInput(
                f"{name} must contain exactly one row, got {len(rows)}", "Pass one row at a time."
            )
        return rows[0]
    if (mapping := _to_mapping(row)) is None:
        raise not_a_row_error(name, row)
    values = {_label_to_name(column): python_value(value) for column, value in mapping.items()}
    for column, value in values.items():
        if is_nan(value) and (required_columns is None or column in required_columns):
            warn_once_about_nan(name, column)
    return values


def _floor_to_micros(values: Any) -> Any:
    """Rounds timestamps down to µs, the precision of Python's datetime."""
    if not (pa.types.is_timestamp(values.type) and values.type.unit == "ns"):
        return values
    micros = [None if ns is None else ns // 1_000 for ns in values.cast(pa.int64()).to_pylist()]
    return pa.array(micros, pa.timestamp("us", values.type.tz))


def _is_arrow(rows: Any) -> bool:
    return hasattr(rows, "__arrow_c_stream__") or hasattr(rows, "__arrow_c_array__")


def _collect_blocks(dataset: Any) -> pa.Table:
    """Returns a Ray dataset's rows. Each block has its own types, such as null for no values."""
    blocks = [*dataset.iter_batches(batch_format="pyarrow", batch_size=None)]
    return pa.concat_tables(blocks or [pa.table({})], promote_options="permissive")


def _collect_lazy_rows(rows: Any, evaluate: Any) -> Any:
    """Materializes a lazy query or stream, wrapping library errors in BadInput."""
    try:
        return evaluate()
    except Exception as error:
        if isinstance(error, TondoError) or is_from_user_code(error):
            raise
        message = (
            f"cannot read rows of type {type(rows).__name__} as a table: "
            f"{summarize_exception(error)}"
        )
        raise BadInput(message, f"Check that the rows can be computed. {_TABLE_HINT}") from error


def _label_to_name(label: Any) -> str:
    """Converts a column label to a string, as Arrow does for pandas labels."""
    if isinstance(label, tuple):
        return str(tuple(map(_label_to_name, label)))
    return label.decode(errors="replace") if isinstance(label, bytes) else str(label)


def _from_columns(columns: Sequence[tuple[Any, Any]], row_count: int) -> Frame:
    names = [_label_to_name(label) for label, _ in columns]
    for duplicate in sorted(duplicate_names(names)):
        raise BadInput(f"duplicate column {duplicate!r}", "Rename or drop the duplicate.")
    pairs = zip(names, columns, strict=True)
    return Frame(_name_columns([read_column(name, each) for name, (_, each) in pairs]), row_count)


def _name_columns(columns: Sequence[FrameColumn]) -> list[FrameColumn]:
    """Names the columns without a name as in a file, and drops pandas' stored row numbers."""

    def has_data(position: int) -> bool:
        column = columns[position]
        return not column.is_text_copy and arrow_type_kind(column.stored.type) not in (
            "null",
            "int",
        )

    names = name_columns([column.name for column in columns], (), has_data)
    return [
        column
        if name == column.name
        else dataclasses.replace(column, name=name, header=column.name)
        for name, column in zip(names, columns, strict=True)
        if not is_pandas_index(name)
    ]


def _from_pandas(frame: Any) -> Frame:
    index, columns = frame.index, [*frame.items()]
    levels = [index.get_level_values(level) for level in range(index.nlevels)]
    for label, values in zip(index.names, levels, strict=True):
        if label is None:
            continue
        same_name_columns = [
            column for name, column in columns if _label_to_name(name) == _label_to_name(label)
        ]
        if not same_name_columns:
            columns.append((label, values))
        elif not _values_equal(same_name_columns[0], values):
            raise BadInput(
                f"index {_label_to_name(label)!r} differs from the column with the same name",
                "Keep the column with reset_index(drop=True), or rename the index.",
            )
    has_unnamed_times = has_unnamed_time_index(frame)
    return dataclasses.replace(
        _from_columns(columns, len(frame)), has_unnamed_times=has_unnamed_times
    )


def _values_equal(column: Any, level: Any) -> bool:
    """Checks whether a column and an index level have equal values, ignoring dtypes."""
    a, b = (
        [None if is_nan(value) else python_value(value) for value in values.tolist()]
        for values in (column, level)
    )
    return a == b


def _align_series(columns: Mapping[Any, Any]) -> Mapping[Any, Any]:
    """Reindexes all pandas series to match the first series' index."""
    series = {
        n: values
        for n, values in columns.items()
        if is_library_instance("pandas", values, "Series")
    }
    first_name = next(iter(series), None)
    aligned_columns = dict(columns)
    for name, values in series.items():
        index = series[first_name].index
        if values.index.equals(index):
            continue
        is_reordered = (
            len(series) == len(columns)  # a list could follow either order
            and len(values) == len(index)
            and index.nlevels == values.index.nlevels
            and index.is_unique
            and index.isin(values.index).all()
        )
        if not is_reordered:
            raise BadInput(
                f"series {name!r} and {first_name!r} have different indexes",
                "Align them by index with pd.DataFrame(columns), or by position with "
                "reset_index(drop=True) on each.",
            )
        aligned_columns[name] = values.reindex(index)
    return aligned_columns


def _is_pandas_row(series: Any) -> bool:
    """Checks whether a series represents a row, such as ``frame.iloc[0]``."""
    labels = series.index
    is_column = labels.name is not None and isinstance(series.name, str)
    return not is_column and labels.nlevels == 1 and any(isinstance(n, str) for n in labels)


def _series_to_row(series: Any) -> dict[Any, Any]:
    for duplicate in sorted(duplicate_names(map(_label_to_name, series.index))):
        raise BadInput(f"duplicate column {duplicate!r}", "Rename or drop the duplicate.")
    return {name: None if is_nan(value) else value for name, value in series.items()}


def _from_mapping(columns: Mapping[Any, Any]) -> Frame:
    """Reads a mapping as columns, or as a single row if none of its values is a collection."""
    scalar_names = [name for name, values in columns.items() if not _is_collection(values)]
    if columns and len(scalar_names) == len(columns):
        return _from_rows([columns])
    if scalar_names:
        raise BadInput(
            f"column {scalar_names[0]!r} is a single value, but other columns are lists",
            "Pass a list of values for each column. For one row, pass [{'column': value}].",
        )
    if columns and all(isinstance(values, Mapping) for values in columns.values()):
        # As from DataFrame.to_dict(): each column maps the labels of the rows to its values.
        labels = dict.fromkeys(label for values in columns.values() for label in values)
        return _from_rows([{n: values.get(row) for n, values in columns.items()} for row in labels])
    for name, values in columns.items():
        if isinstance(values, Mapping | set | frozenset):
            message = f"column {name!r} must be a list of values, got {type(values).__name__}"
            raise BadInput(message, "Pass a list of values for each column, in row order.")
    sized_columns = {
        name: values if hasattr(values, "__len__") else read_once(values, list)
        for name, values in _align_series(columns).items()
    }
    first_name = next(iter(sized_columns), None)
    for name, values in sized_columns.items():
        if len(values) != len(sized_columns[first_name]):
            raise BadInput(
                f"column {name!r} has {len(values)} values, "
                f"but {first_name!r} has {len(sized_columns[first_name])}",
                "Make all columns the same length, and use None for missing values.",
            )
    return _from_columns(
        list(sized_columns.items()), len(sized_columns[first_name]) if sized_columns else 0
    )


def _is_collection(values: Any) -> bool:
    is_scalar = isinstance(values, str | bytes | bytearray) or getattr(values, "ndim", 1) == 0
    return isinstance(values, Iterable) and not is_scalar


def _from_rows(rows: Sequence[Mapping[Any, Any]]) -> Frame:
    names = dict.fromkeys(name for row in rows for name in row)
    return _from_columns([(name, [row.get(name) for row in rows]) for name in names], len(rows))


def _to_mappings(rows: Iterable[Any]) -> list[Mapping[Any, Any]]:
    mappings = []
    for row in rows:
        if (mapping := _to_mapping(row)) is None:
            description = repr(row)
            if len(description) > 80 or "\n" in description:
                description = f"a value of type {type(row).__name__}"
            raise BadInput(f"invalid row: expected a mapping, got {description}", ROW_HINT)
        mappings.append(mapping)
    return mappings


def _to_mapping(row: Any) -> Mapping[Any, Any] | None:
    """Converts a row to a mapping, or returns None if its fields have no names."""
    if isinstance(row, Mapping):
        return row
    if is_library_instance("pandas", row, "Series"):
        return _series_to_row(row)
    if hasattr(row, "_asdict"):  # a named tuple
        return dict(row._asdict())
    if dataclasses.is_dataclass(row) and not isinstance(row, type):
        return {field.name: getattr(row, field.name) for field in dataclasses.fields(row)}
    if is_library_instance("sqlite3", row, "Row") or is_library_instance(
        "pydantic", row, "BaseModel"
    ):
        return dict(row)
    return None
