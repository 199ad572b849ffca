"""Previews a file's columns, types, first values and ambiguities."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import pyarrow as pa
import pyarrow.compute as pc

from tondo.features.reading.casts import cast_column
from tondo.features.reading.column import BadColumn, ColumnContext
from tondo.features.reading.delimited import DelimitedRows
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.names import duplicate_names, match_columns, normalize_name
from tondo.features.reading.piece import FileReader
from tondo.features.reading.table import open_file, read_file_batches
from tondo.features.reading.type_inference import suggested_type
from tondo.features.reading.workbook import SheetRows
from tondo.features.values.dtypes import DType, element_dtype

_MIN_RULE_VALUES, _MAX_CATEGORIES = 200, 8
"""The minimum sample size for suggesting a rule, and the maximum size of an ``is_in`` list."""
SAMPLE_ROWS = 10_000
"""The number of rows from which types are inferred."""
_MAX_COLUMNS = 2_000
_VALID_NAME_PATTERN = re.compile(r"[a-z]\w*(\.\w+)*")
_SEPARATOR_NAMES = {"\t": "tabs", ",": "commas", ";": "semicolons", "|": "bars"}


@dataclass(frozen=True, slots=True)
class PreviewColumn:
    """A column's type and sample values in a file preview.

    ``type`` is None if the type is unclear or the column would be skipped; ``why`` and ``hint``
    explain it. ``values`` are from the first rows, unconverted if there is no type. ``rule`` is a
    condition that the whole sample satisfies, as Python source, or empty.
    """

    name: str
    type: DType | None
    values: Sequence[Any]
    why: str = ""
    hint: str = ""
    rule: str = ""


@dataclass(frozen=True, slots=True)
class DataFilePreview:
    """A file's detected format and column previews."""

    form: str
    columns: Sequence[PreviewColumn]


def preview(
    file: DataFile, format: Format, schema: Mapping[str, DType] | None = None, rows: int = 3
) -> DataFilePreview:
    """Previews a file's first rows. Types are inferred unless ``schema`` is passed."""
    reader, declared_types = open_file(file, format, schema or {}), schema or {}
    duplicates = duplicate_names(reader.names)
    names = [name for name in reader.names if name and name not in duplicates]
    declared_names = {
        header: n for n, header in match_columns(file.name, declared_types, names).items()
    }
    column_count = len(names)
    names = [name for n, name in enumerate(names) if n < _MAX_COLUMNS or name in declared_names]
    batch = next(read_file_batches(reader, names), None) if names else None
    columns = []
    for header in names:
        values = [] if batch is None else batch.columns[header][:SAMPLE_ROWS]
        name = declared_names.get(header, header)
        decimal = None if batch is None else batch.decimal or format.decimal
        row_numbers = None if batch is None else batch.row_numbers
        column = ColumnContext(file.name, name, 1, format, decimal, row_numbers=row_numbers)
        if schema is None or name in schema:
            columns.append(_preview_column(column, values, declared_types.get(name), rows))
        else:
            columns.append(PreviewColumn(name, None, _to_list(values[:rows]), "not in the schema"))
    columns += [
        PreviewColumn(name, None, [], "duplicate column in the file") for name in duplicates if name
    ]
    missing_columns = set(declared_types).difference(
        declared_names.values(), duplicates, file.folders
    )
    reason = "not found in the file"
    columns += [
        PreviewColumn(name, None, [], reason) for name in declared_types if name in missing_columns
    ]
    remarks = [str(r).removeprefix(f"{file.name}: ") for r in batch.remarks] if batch else []
    if len(names) < column_count:
        remarks.append(f"showing {len(names):,} of {column_count:,} columns")
    return DataFilePreview(", ".join([*_describe_format(file, reader), *remarks]), columns)


def _preview_column(
    column: ColumnContext, values: Any, declared_dtype: DType | None, row_count: int
) -> PreviewColumn:
    try:
        dtype, reason = (declared_dtype, "") if declared_dtype else suggested_type(column, values)
        typed_values = values if dtype is None else cast_column(column, values, dtype)
    except BadColumn as error:
        reason = error.what.removeprefix(str(column)).lstrip(",: ")
        return PreviewColumn(column.name, None, _to_list(values[:row_count]), reason, error.hint)
    rule = _suggest_rule(typed_values) if dtype and not declared_dtype else ""
    return PreviewColumn(
        column.name, dtype, _to_list(typed_values[:row_count]), "" if dtype else reason, rule=rule
    )


def _suggest_rule(values: Any) -> str:
    """Suggests a validation rule that all sampled values satisfy, or "" if none applies."""
    if len(values) < _MIN_RULE_VALUES:
        return ""
    if pa.types.is_string(values.type):
        categories = sorted(text for text in values.unique().to_pylist() if text is not None)
        has_few_categories = 0 < len(categories) <= _MAX_CATEGORIES
        return f".is_in({json.dumps(categories, ensure_ascii=False)})" if has_few_categories else ""
    if pa.types.is_integer(values.type) or pa.types.is_floating(values.type):
        minimum = pc.min(values).as_py()
        return " >= 0" if minimum is not None and minimum >= 0 else ""
    return ""


def _to_list(values: Any) -> list[Any]:
    if isinstance(values, list):
        return values
    with suppress(OverflowError):  # times outside datetime's range
        return list(values.to_pylist())
    return list(values.cast(pa.string()).to_pylist())


def _describe_format(file: DataFile, reader: FileReader) -> Iterator[str]:
    """Yields short descriptions of the file's type, encoding and layout."""
    yield file.path.suffix.lstrip(".").lower() if file.compression is None else file.kind
    if isinstance(reader, DelimitedRows):
        yield reader.encoding.upper()
        yield (
            f"separated by {_SEPARATOR_NAMES.get(reader.layout.separator, reader.layout.separator)}"
        )
        yield f"header in line {reader.layout.lines}"
        if reader.layout.decimal in (".", ","):
            yield f"decimal separator {reader.layout.decimal}"
    if isinstance(reader, SheetRows):
        yield f"sheet {reader.sheet}"
        yield f"header in row {reader.layout.lines}"
    if reader.rows:
        yield f"{reader.rows:,} rows"


def suggested_schema(columns: Sequence[PreviewColumn]) -> str:
    """Generates a ``schema=`` snippet. Columns of unknown type are commented out."""
    lines = [
        f'    "{_schema_name(column)}": {format_python_type(column.type)},'
        if column.type
        else f'    # "{_schema_name(column)}": …  {column.why}'
        for column in columns
    ]
    return "\n".join(["schema={", *lines, "}"])


def suggested_rules(columns: Sequence[PreviewColumn]) -> str:
    """Generates an ``expect=`` snippet, or "" if there are no rules to suggest."""
    rules = {_schema_name(column): column.rule for column in columns if column.rule}
    lines = [f'    "{name}": f.col("{name}"){rule},' for name, rule in rules.items()]
    return "\n".join(["expect={", *lines, "}"]) if lines else ""


def format_python_type(dtype: DType) -> str:
    """Formats a logical type as Python source."""
    if dtype.startswith("list<"):
        return f"list[{format_python_type(element_dtype(dtype))}]"
    return repr(dtype) if "<" in dtype else {"time": "datetime"}.get(dtype, dtype)


def _schema_name(column: PreviewColumn) -> str:
    """Returns the column name to use in a schema, such as order_id for ``Order ID``."""
    return (
        column.name if _VALID_NAME_PATTERN.fullmatch(column.name) else normalize_name(column.name)
    )
