"""Reads a user's files into typed tables with column statistics."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import cached_property
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc

from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.column_names import may_refer_to_column
from tondo.app.starter.service.draft.column_types import ColumnPredicate, infer_table_types
from tondo.app.starter.service.draft.damaged_cells import (
    SCIENTIFIC_PATTERN,
    damaged_code_notes,
    describe_first_match,
    fractional_id_notes,
    huge_number_notes,
)
from tondo.app.starter.service.draft.file_differences import (
    inconsistent_suffix_notes,
    require_same_decimal_separator,
    require_same_encoding,
)
from tondo.app.starter.service.draft.findings import NO_VALUES_REASON, InferredType
from tondo.app.starter.service.draft.raw_columns import (
    MAX_BYTES,
    MAX_ROWS,
    RawColumn,
    read_raw_columns,
)
from tondo.app.starter.service.draft.steps import AddConstant, ReadFiles, Steps
from tondo.app.starter.service.draft.table_files import TableFiles, group_table_files
from tondo.app.starter.service.draft.time_columns import are_years
from tondo.app.starter.service.draft.time_readings import (
    date_parsing_notes,
    time_format_notes,
    time_samples,
)
from tondo.app.starter.service.draft.unread_input import unread_part_notes
from tondo.app.starter.service.draft.unread_times import UnparsedTime
from tondo.app.starter.service.draft.utc_columns import infer_utc_from_names, other_zone_notes
from tondo.features.reading.column import AmbiguousValue, BadColumn, ConversionWarnings
from tondo.features.reading.file_ranges import range_warnings
from tondo.features.reading.files import DataFile
from tondo.features.reading.format import Format
from tondo.features.reading.names import header_warnings
from tondo.features.reading.table import TypedRows
from tondo.features.system.files import is_partition
from tondo.features.values.dtypes import DType

SERIES_COLUMN = "series"
"""The key column of a table that has only one series."""


@dataclass(frozen=True)
class DraftColumn:
    """A typed column with a normalized name."""

    name: str
    dtype: DType
    values: pa.Array

    @cached_property
    def distinct_count(self) -> int:
        """The number of distinct non-null values."""
        if "<" in self.dtype:  # Arrow cannot compare lists
            return len(set(map(repr, self.values.drop_null().to_pylist())))
        return int(pc.count_distinct(self.values, mode="only_valid").as_py())

    @property
    def non_null_count(self) -> int:
        """The number of values that are not null."""
        return int(len(self.values) - self.values.null_count)

    @property
    def is_unique(self) -> bool:
        """Whether all values are distinct and non-null."""
        return bool(self.distinct_count == len(self.values) > 0)

    @property
    def has_key_type(self) -> bool:
        """Whether the column's type is valid for an entity key."""
        return self.dtype in ("str", "int")

    @property
    def has_years(self) -> bool:
        """Whether the column contains numbers that may be years."""
        return self.dtype in ("int", "float") and are_years(self.values)

    @cached_property
    def times(self) -> np.ndarray[tuple[int], np.dtype[np.int64]]:
        """The column's non-null timestamps in UTC µs."""
        return np.asarray(self.values.drop_null().cast(pa.int64()))


@dataclass(frozen=True, slots=True)
class Table:
    """A table read from one or more files.

    Attributes:
        left_out: The unreadable columns, with reasons.
        zone: The time zone assumed for naive timestamps.
        headers: The column names as spelled in the files.
        notes: Decisions made while reading, such as skipping a totals row.
        unread_times: Columns that may be times but were not parsed as such.
        local_zone: The time zone specified by the user or stored in the file, if any.
        steps: The steps that produce this table from its files.
        changes: Descriptions of the changes made before links were followed.
        file_rows: The row count of each file.
        scientific: An example cell, such as 4.1E+12, for each float column that has one.
    """

    name: str
    path: Path
    columns: Mapping[str, DraftColumn]
    left_out: Mapping[str, str]
    format: Format
    zone: str = ""
    headers: Mapping[str, str] = field(default_factory=dict)
    notes: Sequence[str] = ()
    files: Sequence[Path] = ()
    unread_times: Sequence[UnparsedTime] = ()
    local_zone: str = ""
    steps: Steps = ()
    changes: Sequence[str] = ()
    file_rows: Sequence[int] = ()
    scientific: Mapping[str, str] = field(default_factory=dict)

    @property
    def rows(self) -> int:
        """The number of rows that were read."""
        return max((len(column.values) for column in self.columns.values()), default=0)

    @property
    def is_complete(self) -> bool:
        """Whether the table was read in full rather than truncated at the size limit."""
        size = sum(column.values.nbytes for column in self.columns.values())
        return self.rows < MAX_ROWS or size < 0.9 * MAX_BYTES

    def schema(self) -> dict[str, DType]:
        """Returns a mapping from column name to type."""
        return {name: column.dtype for name, column in self.columns.items()}

    def copy_to(self, folder: Path) -> None:
        """Copies the table's files into a project's data folder, where ``deploy`` finds them."""
        if len(self.files) == 1 and not is_partition(self.files[0].absolute().parent):
            shutil.copyfile(self.files[0], folder / f"{self.name}{''.join(self.files[0].suffixes)}")
            return
        for path, relative in zip(self.files, self.relative_paths(), strict=True):
            copy = folder / self.name / relative
            copy.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(path, copy)

    def relative_paths(self) -> list[Path]:
        """Returns the file paths relative to their common parent folder."""
        paths = [Path(os.path.abspath(path)) for path in self.files]
        root = Path(os.path.commonpath([path.parent for path in paths]))
        while is_partition(root):  # such folders are columns
            root = root.parent
        return [path.relative_to(root) for path in paths]

    def with_note(self, note: str) -> Table:
        """Returns a copy of the table with a note appended."""
        return replace(self, notes=[*self.notes, note])

    def with_series_key(self) -> Table:
        """Returns the table with a constant key column, since history features need a key."""
        key_column = DraftColumn(SERIES_COLUMN, "str", pa.array([SERIES_COLUMN] * self.rows))
        steps = (*self.steps, AddConstant(SERIES_COLUMN))
        return replace(self, columns={SERIES_COLUMN: key_column, **self.columns}, steps=steps)


def read_tables(
    paths: Iterable[Path],
    format: Format,
    time: str | Sequence[str] = "",
    predict: str = "",
    codes: Sequence[str] = (),
) -> list[Table]:
    """Reads files and folders into typed tables, grouped by ``group_table_files``.

    Raises NotFound for a missing path, and BadInput for unreadable or ambiguous data.

    Args:
        time: Columns to parse as timestamps, even if they are numeric.
        predict: The target column, if known.
        codes: Id columns, which are read as strings unless all values are integers.
    """
    groups = group_table_files(paths, format)
    names = [group.name for group in groups]
    for name in names:
        if names.count(name) > 1:
            raise BadInput(
                f"multiple files map to the table name {name}", "Rename one of the files."
            )
    if not groups:
        raise BadInput("no data files found", "Specify the data files with --data.")
    time_columns = [time] if isinstance(time, str) else time
    return [
        _read_table(
            file_group,
            format,
            _column_matcher(file_group, *time_columns),
            _column_matcher(file_group, predict),
            _column_matcher(file_group, *codes),
        )
        for file_group in groups
    ]


def _column_matcher(group: TableFiles, *spellings: str) -> ColumnPredicate:
    return lambda raw_column: any(
        may_refer_to_column(spelling, group.name, group.path, raw_column.name, raw_column.header)
        for spelling in spellings
    )


def _read_table(
    group: TableFiles,
    format: Format,
    is_time: ColumnPredicate,
    is_outcome: ColumnPredicate,
    is_code: ColumnPredicate,
) -> Table:
    files = group.files
    if not any(file.kind == "workbook" for file in files):
        format = replace(format, sheet=None)
    raw_cols = read_raw_columns(files, format)
    for raw in raw_cols:
        raw.is_code = is_code(raw)
        require_same_decimal_separator(raw)
    require_same_encoding(raw_cols, format.encoding)
    inference = infer_table_types(raw_cols, format, is_time, is_outcome)
    findings, notes = inference.findings, inference.notes
    time_columns = [name for name, finding in findings.items() if finding.dtype == "time"]
    read_format, zone_notes = infer_utc_from_names(group.name, time_columns, inference.format)
    notes += zone_notes
    stored_zone = _stored_zone(raw_cols)
    samples = {raw.name: time_samples(raw) for raw in raw_cols if raw.name in time_columns}
    optional_columns, scientific_cells = [], {}
    for raw in raw_cols:
        notes += inconsistent_suffix_notes(raw, findings[raw.name], read_format.zone or "UTC")
        notes += [f"Check: {text}." for text in header_warnings(raw.headers)]
        notes += damaged_code_notes(raw, findings[raw.name])
        if findings[raw.name].dtype == "float" and (
            cell := describe_first_match(raw, SCIENTIFIC_PATTERN)
        ):
            scientific_cells[raw.name] = cell
        raw.parts, raw.typed = [], []  # frees memory for the typed rows
        if findings[raw.name].dtype and (files_without_column := _files_missing_column(raw, files)):
            if 2 * len(files_without_column) > len(files) and not (is_time(raw) or is_outcome(raw)):
                reason = f"only {len(raw.files)} of the {len(files)} files have it"
                findings[raw.name] = InferredType(None, reason)
            else:
                optional_columns.append(raw.name)
                suffix = (
                    f" and {len(files_without_column) - 1} more" if files_without_column[1:] else ""
                )
                notes.append(
                    f"Column {raw.name} is missing from {files_without_column[0].name}{suffix}, so "
                    "it is empty in those rows."
                )
    rows_by_file, final_format, remarks = _typed(files, findings, read_format, optional_columns)
    rows = pa.concat_tables(rows_by_file.values())
    notes += other_zone_notes(group.name, time_columns, final_format)
    notes += [f"Check: {text}." for text in range_warnings(rows_by_file)]
    for name in (name for name in samples if name in rows.column_names):
        notes += date_parsing_notes(group.name, name, samples[name], rows[name])
        notes += time_format_notes(group.name, name, rows[name], final_format.zone or "UTC")
    for file in (file for file in files if file.path in rows_by_file):
        notes += huge_number_notes(file.name, rows_by_file[file.path])
        notes += fractional_id_notes(file.name, rows_by_file[file.path])
    notes += unread_part_notes(files, format)
    if len(files) > 1:
        first_file, last_file = files[0].name, files[-1].name
        notes.insert(
            0, f"Table {group.name} combines {len(files)} files, {first_file} to {last_file}."
        )
    # What read_as= does is already in the notes, with the values.
    notes += [f"{text}." for text in remarks.messages() if "read_as=" not in text]
    return Table(
        group.name,
        group.path,
        columns={
            name: DraftColumn(name, finding.dtype, rows.column(name).combine_chunks())
            for name, finding in findings.items()
            if finding.dtype
        },
        left_out={name: finding.why for name, finding in findings.items() if not finding.dtype},
        format=final_format,
        zone="" if final_format.times == read_format.times else "UTC",
        local_zone=format.zone or stored_zone,
        headers={raw.name: raw.header for raw in raw_cols},
        notes=notes,
        files=[file.path for file in files],
        unread_times=inference.unread_times,
        steps=(ReadFiles(group.name),),
        file_rows=[len(rows_by_file.get(file.path, ())) for file in files],
        scientific=scientific_cells,
    )


def _stored_zone(columns: Sequence[RawColumn]) -> str:
    """Returns the time zone shared by all typed timestamps, such as Asia/Tokyo, or ""."""
    zones = {getattr(part.type, "tz", None) for column in columns for part in column.typed} - {None}
    zone = str(zones.pop()) if len(zones) == 1 else ""
    return zone if "/" in zone else ""


def _files_missing_column(raw_column: RawColumn, files: Sequence[DataFile]) -> list[DataFile]:
    """Returns the files missing a column, except JSON files, which may omit null fields."""
    paths = {file.path for file in raw_column.files}
    return [file for file in files if file.path not in paths and file.kind != "json"]


def _typed(
    files: Sequence[DataFile],
    findings: dict[str, InferredType],
    format: Format,
    optional_columns: Sequence[str],
) -> tuple[dict[Path, pa.Table], Format, ConversionWarnings]:
    """Parses files as ``ingest`` would. Returns the rows by file, the format and any remarks.

    Naive timestamps are treated as UTC. If a column fails to parse, its type is cleared in
    ``findings``.
    """
    while True:
        types = {name: finding.dtype for name, finding in findings.items() if finding.dtype}
        if not types:
            raise BadInput(f"{files[0].name} has no readable rows", _unreadable_hint(findings))
        format = replace(
            format,
            units={name: findings[name].unit for name in types if findings[name].unit},
            read_as={name: findings[name].read_as for name in types if findings[name].read_as},
            optional=[name for name in optional_columns if name in types],
        )
        remarks = ConversionWarnings()
        try:
            chunks_by_file: dict[Path, list[pa.Table]] = {}
            for path, chunk in _read_first_rows(files, types, format, remarks):
                chunks_by_file.setdefault(path, []).append(chunk)
            return (
                {path: pa.concat_tables(chunks) for path, chunks in chunks_by_file.items()},
                format,
                remarks,
            )
        except BadColumn as error:
            is_time = types.get(error.column) == "time"
            if isinstance(error, AmbiguousValue) and is_time and format.times is None:
                format = replace(format, times="UTC")
            elif error.column not in types or (isinstance(error, AmbiguousValue) and not is_time):
                raise
            else:
                findings[error.column] = InferredType(None, f"{error.what}. {error.hint}".strip())


def _unreadable_hint(findings: Mapping[str, InferredType]) -> str:
    for name, finding in findings.items():
        if finding.why != NO_VALUES_REASON:
            return f"Column {name}: {finding.why}"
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
