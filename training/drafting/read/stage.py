"""Reads files into typed tables, with the parser and the checks that ``ingest`` uses."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from pathlib import Path

import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.offline.checks.key_spellings import key_spelling_remarks
from tondo.features.reading.column import AmbiguousValue, BadColumn, ConversionWarnings
from tondo.features.reading.file_ranges import range_warnings
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.names import header_warnings, is_named_like_an_id
from tondo.features.reading.table import TypedRows
from tondo.features.values.dtypes import DType
from tondo.training.drafting.options.column_names import may_refer_to_column
from tondo.training.drafting.read.column_types import ColumnPredicate, infer_table_types
from tondo.training.drafting.read.file_differences import (
    require_same_decimal_separator,
    require_same_encoding,
)
from tondo.training.drafting.read.inferred_types import NO_VALUES_REASON, InferredType
from tondo.training.drafting.read.raw_columns import RawColumn, read_raw_columns
from tondo.training.drafting.read.table_files import (
    TableFiles,
    TablePaths,
    group_table_files,
)
from tondo.training.drafting.read.unread_input import unread_part_findings
from tondo.training.drafting.tables import MAX_BYTES, MAX_ROWS, DraftColumn, Step, Table

DROPPED_REASON = "it was passed to --drop"
_UTC_NAME_PATTERN = re.compile(r"(^|_)(gmt|zulu|utc)$|^utc_?\D")


def read_tables(
    paths: TablePaths,
    format: Format,
    time: str | Sequence[str] = "",
    predict: str = "",
    codes: Sequence[str] = (),
    drop: Sequence[str] = (),
) -> list[Table]:
    """Reads files and folders into typed tables, grouped by ``group_table_files``.

    Raises NotFound for a missing path, and BadInput for unreadable or ambiguous data.

    Args:
        time: Columns to parse as timestamps, even if they are numeric.
        predict: The target column, if known.
        codes: Id columns, which are read as strings unless all values are integers.
        drop: Columns to skip.
    """
    groups = group_table_files(paths, format)
    for name, count in Counter(group.name for group in groups).items():
        if count > 1:
            raise BadInput(
                f"multiple files map to the table name {name}", "Rename one of the files."
            )
    if not groups:
        raise BadInput("no data files found", "Specify the data files with --data.")
    names = [time] if isinstance(time, str) else time, [predict], codes, drop
    return [
        _read_table(group, format, *(_column_matcher(group, n) for n in names)) for group in groups
    ]


def _column_matcher(group: TableFiles, spellings: Sequence[str]) -> ColumnPredicate:
    return lambda raw: any(
        may_refer_to_column(text, group.name, group.path, raw.name, raw.header)
        for text in spellings
    )


def _read_table(
    group: TableFiles,
    format: Format,
    is_time: ColumnPredicate,
    is_outcome: ColumnPredicate,
    is_code: ColumnPredicate,
    is_dropped: ColumnPredicate,
) -> Table:
    files = group.files
    if not any(file.kind == "workbook" for file in files):
        format = replace(format, sheet=None)
    raw_columns = read_raw_columns(files, format)
    for raw in raw_columns:
        raw.is_code = is_code(raw)
        if is_dropped(raw) and not is_outcome(raw):
            raw.problem = DROPPED_REASON
            raw.clear()
        require_same_decimal_separator(raw)
    require_same_encoding(raw_columns, format.encoding)
    inference = infer_table_types(raw_columns, format, is_time, is_outcome)
    types, findings = inference.types, inference.findings
    local_zone, optional_columns = format.zone or _stored_zone(raw_columns), []
    for raw in raw_columns:
        findings += header_warnings(raw.headers)
        raw.clear()  # frees memory for the typed rows
        if not (types[raw.name].dtype and (lacking := _files_missing_column(raw, files))):
            continue
        if 2 * len(lacking) > len(files) and not (is_time(raw) or is_outcome(raw)):
            reason = f"only {len(raw.files)} of the {len(files)} files have it"
            types[raw.name] = InferredType(None, reason)
        else:
            optional_columns.append(raw.name)
            others = f" and {len(lacking) - 1} more" if lacking[1:] else ""
            message = f"{raw.name} is missing from {lacking[0].name}{others}, so it is empty there."
            findings.append(Finding("missing-history", message, subject=raw.name))
    format = _with_named_zone(inference.format, types)
    rows_by_file, format, remarks = _parse_files(files, types, format, optional_columns)
    rows = pa.concat_tables(rows_by_file.values())
    if files[1:]:
        span = f"{files[0].name} to {files[-1].name}"
        findings.append(Finding("inferred", f"{group.name} combines {len(files)} files, {span}."))
    keys = [n for n in rows.column_names if types[n].dtype == "str" and is_named_like_an_id(n)]
    return Table(
        group.name,
        group.path,
        columns={
            name: DraftColumn(name, each.dtype, rows[name].combine_chunks(), (group.name, name))
            for name, each in types.items()
            if each.dtype
        },
        left_out={name: each.why for name, each in types.items() if not each.dtype},
        format=format,
        local_zone=local_zone,
        headers={raw.name: raw.header for raw in raw_columns},
        findings=(
            *findings,
            *range_warnings(rows_by_file),
            *key_spelling_remarks([rows.select(keys)], group.name),
            *unread_part_findings(files, format),
            # The findings above already show what read_as= does, with the values.
            *(
                remark
                for remark in remarks.messages()
                if "read_as=" not in str(remark) or remark.severity == "error"
            ),
        ),
        files=[file.path for file in files],
        unread_times=inference.unread_times,
        steps=(Step("read", {"name": group.name}),),
        file_rows=[len(rows_by_file.get(file.path, ())) for file in files],
    )


def _with_named_zone(format: Format, types: Mapping[str, InferredType]) -> Format:
    """Reads times as UTC despite ``--times`` if all their names say so, like ordered_at_utc."""
    names = [name for name, each in types.items() if each.dtype == "time"]
    is_utc = bool(format.zone and names) and all(map(_UTC_NAME_PATTERN.search, names))
    return replace(format, times="UTC") if is_utc else format


def _stored_zone(columns: Sequence[RawColumn]) -> str:
    """Returns the time zone shared by all typed timestamps, such as Asia/Tokyo, or ""."""
    zones = {getattr(part.type, "tz", None) for column in columns for part in column.typed} - {None}
    zone = str(zones.pop()) if len(zones) == 1 else ""
    return zone if "/" in zone else ""


def _files_missing_column(raw_column: RawColumn, files: Sequence[DataFile]) -> list[DataFile]:
    """Returns the files missing a column, except JSON files, which may omit null fields."""
    paths = {file.path for file in raw_column.files}
    return [file for file in files if file.path not in paths and file.kind != "json"]


def _parse_files(
    files: Sequence[DataFile],
    types: dict[str, InferredType],
    format: Format,
    optional_columns: Sequence[str],
) -> tuple[dict[Path, pa.Table], Format, ConversionWarnings]:
    """Parses files as ``ingest`` would. Returns the rows by file, the format and any remarks.

    Naive timestamps are treated as UTC. If a column fails to parse, its type is cleared in
    ``types``.
    """
    while True:
        dtypes = {name: inferred.dtype for name, inferred in types.items() if inferred.dtype}
        if not dtypes:
            raise BadInput(f"{files[0].name} has no readable rows", _unreadable_hint(types))
        format = replace(
            format,
            units={name: types[name].unit for name in dtypes if types[name].unit},
            read_as={name: types[name].read_as for name in dtypes if types[name].read_as},
            optional=[name for name in optional_columns if name in dtypes],
        )
        remarks = ConversionWarnings()
        try:
            chunks_by_file: dict[Path, list[pa.Table]] = {}
            for path, chunk in _read_first_rows(files, dtypes, format, remarks):
                chunks_by_file.setdefault(path, []).append(chunk)
            return (
                {path: pa.concat_tables(chunks) for path, chunks in chunks_by_file.items()},
                format,
                remarks,
            )
        except BadColumn as error:
            is_time = dtypes.get(error.column) == "time"
            if isinstance(error, AmbiguousValue) and is_time and format.times is None:
                format = replace(format, times="UTC")
            elif error.column not in dtypes or (isinstance(error, AmbiguousValue) and not is_time):
                raise
            else:
                types[error.column] = InferredType(None, f"{error.what}. {error.hint}".strip())


def _unreadable_hint(types: Mapping[str, InferredType]) -> str:
    for name, inferred in types.items():
        if inferred.why != NO_VALUES_REASON:
            return f"Column {name}: {inferred.why}"
    return "Check that the file is not empty or truncated."


def _read_first_rows(
    files: Sequence[DataFile],
    types: Mapping[str, DType],
    format: Format,
    remarks: ConversionWarnings,
) -> Iterator[tuple[Path, pa.Table]]:
    count = size = 0
    for file in files:
        for chunk in replace(TypedRows.from_file(file, types, format), remarks=remarks).tables():
            yield file.path, chunk
            count, size = count + chunk.num_rows, size + chunk.nbytes
            if count >= MAX_ROWS and size >= MAX_BYTES:
                return
