"""Reports skipped input: files, sheets, lines and unnamed columns."""

from __future__ import annotations

import os
from collections.abc import Iterable, Iterator, Sequence, Set
from dataclasses import replace
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.features.findings import Finding
from tondo.features.reading.files import DataFile, data_file
from tondo.features.reading.format import Format
from tondo.features.reading.layout import TextTableReader
from tondo.features.reading.names import is_pandas_index
from tondo.features.reading.piece import FileReader
from tondo.features.reading.table import open_file
from tondo.training.drafting.tables import Table

_MAX_NAMES = 8


def unread_file_findings(paths: Iterable[Path], read_paths: Iterable[Path]) -> Iterator[Finding]:
    """Reports the entries in the input folders that were not read."""
    files = {Path(os.path.abspath(file)) for file in read_paths}
    used_paths = files | {folder for file in files for folder in file.parents}
    names: dict[str, list[str]] = {}
    for root in dict.fromkeys(Path(os.path.abspath(path)) for path in paths):
        for path in _unread_paths(root, used_paths):
            names.setdefault(_skip_reason(path), []).append(str(path.relative_to(root)))
    for reason, group in names.items():
        yield Finding("not-read", f"Not read: {_format_names(group)}: {reason}.")


def _unread_paths(folder: Path, used_paths: Set[Path]) -> Iterator[Path]:
    for path in sorted(folder.iterdir()) if folder.is_dir() else ():
        yield from _unread_paths(path, used_paths) if path in used_paths else [path]


def _skip_reason(path: Path) -> str:
    if path.name.startswith((".", "_", "~$")):
        return "names that start with ., _ or ~$ are skipped. If it contains data, rename it"
    if path.is_symlink():
        return "a symlink with no additional data"
    if path.is_dir():
        return "no data files inside"
    return "unsupported file type. If it contains data, save it as .csv or .parquet"


def unread_part_findings(files: Iterable[DataFile], format: Format) -> Iterator[Finding]:
    """Reports skipped sheets, lines and columns, grouping files with the same omission."""
    names_by_part: dict[tuple[str, str], list[str]] = {}
    for file in files:
        yield from _sheet_findings(file, format)
        for part in _unread_parts(open_file(file, format, {})):
            names_by_part.setdefault(part, []).append(file.name)
    for (description, reason), names in names_by_part.items():
        yield Finding("not-read", f"Not read: {description} of {_format_names(names)}: {reason}.")


def _unread_parts(reader: FileReader) -> Iterator[tuple[str, str]]:
    if column_numbers := [str(number) for number, name in enumerate(reader.names, 1) if not name]:
        description = f"column{'s' if column_numbers[1:] else ''} {_format_names(column_numbers)}"
        yield description, "no name in the header. If it contains data, add a name"
    if any(map(is_pandas_index, reader.names)):
        yield "the pandas index", "it has no name. If you need it, save it with reset_index()"
    if isinstance(reader, TextTableReader):
        lines_above_header = (
            reader.layout.lines - 1 - sum(name.count("\n") for name in reader.names)
        )
        if lines_above_header > 0:
            yield (
                "line 1" if lines_above_header == 1 else f"lines 1 to {lines_above_header}",
                "above the header",
            )


def _sheet_findings(file: DataFile, format: Format) -> Iterator[Finding]:
    if file.kind == "workbook" and format.sheet is not None:
        try:
            open_file(file, replace(format, sheet=None), {})
        except BadInput as error:  # it lists the sheets with rows, if there are several
            yield Finding(
                "not-read",
                f"{error.what}. Only {format.sheet} is read",
                "To use another sheet, save it as a separate file.",
            )


def _format_names(names: Sequence[str]) -> str:
    """Joins names with commas, truncating a long list with "and N more"."""
    omitted_count = len(names) - _MAX_NAMES
    return ", ".join(names[:_MAX_NAMES]) + (
        f" and {omitted_count:,} more" if omitted_count > 0 else ""
    )


def unused_option_findings(format: Format, tables: Sequence[Table]) -> Iterator[Finding]:
    """Warns about reading options that apply to none of the files."""
    kinds = {data_file(path).kind for table in tables for path in table.files}
    has_times = any("time" in table.schema().values() for table in tables)
    for option, is_unused, reason in (
        ("--sheet", format.sheet is not None and "workbook" not in kinds, "no file is a workbook"),
        ("--encoding", format.encoding and not kinds & {"csv", "json"}, "no file is a text file"),
        ("--dates", format.dates and not has_times, "no column is read as dates"),
    ):
        if is_unused:
            yield Finding("ignored-option", f"{option} has no effect, because {reason}.")
