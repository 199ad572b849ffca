"""Groups input files into tables, such as monthly exports of the same data."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path

from tondo.features.errors import BadInput
from tondo.features.reading.file_order import build_file_sort_key
from tondo.features.reading.files import (
    COMPRESSION_BY_SUFFIX,
    FILE_KIND_BY_SUFFIX,
    DataFile,
    data_file,
    list_data_files,
)
from tondo.features.reading.format import Format
from tondo.features.reading.names import normalize_name
from tondo.features.reading.spelled_dates import is_month_name
from tondo.features.reading.table import open_file
from tondo.features.system.files import is_partition

TablePaths = Sequence[Path] | Mapping[str, Sequence[Path]]
"""Files and folders, or those of each table by its name."""
_WORD_PATTERN = re.compile(r"\d+|[^\W\d_]+")
_PARTITION_WORDS = frozenset({"q", "h", "w", "kw", "week", "month", "part", "chunk", "batch"})
"""Words that come before the number of a period or part."""
_VERSION_PATTERN = re.compile(r"\(\d+\)$|(?<![a-z])(?:v|ver|version|rev|copy)[ _-]?\d+")
"""Matches names of probable copies, which would duplicate rows if concatenated."""
_DATA_VALUE_PATTERN = re.compile(r"-?\d[-+\d.,:/ TZ]*")
"""Matches a number or timestamp, which is unlikely to be a header."""
_MIN_COLUMN_OVERLAP = 0.6
"""The fraction of columns that files must share to form one table."""


@dataclass(frozen=True, slots=True)
class TableFiles:
    """A table's files. ``path`` is its dedicated folder, or else its first file."""

    name: str
    path: Path
    files: Sequence[DataFile]


def group_table_files(paths: TablePaths, format: Format) -> list[TableFiles]:
    """Groups files into tables, unless the caller has named the tables.

    Files belong to the same table if their names differ only by a date or number and they share
    most columns. Otherwise, each file or subfolder becomes a separate table. Raises NotFound for a
    missing path, and BadInput for an unreadable file.
    """
    if isinstance(paths, Mapping):
        return [_table_files(name, entries, format) for name, entries in paths.items()]
    candidates = {entry.resolve(): entry for path in paths for entry in _candidate_paths(path)}
    series: dict[str, list[TableFiles]] = {}
    for entry in candidates.values():
        table = _table_files(_stem(entry), [entry], format)
        series.setdefault(_series_name(entry), []).append(table)
    return [table for name, parts in series.items() for table in _merge_parts(name, parts, format)]


def _table_files(name: str, entries: Sequence[Path], format: Format) -> TableFiles:
    files: list[DataFile] = []
    for entry in entries:
        children = list(map(data_file, _list_data_files(entry))) if entry.is_dir() else []
        _require_headers(children, format)
        files += children or list_data_files([entry])
    return TableFiles(_to_table_name(name), entries[0], files)


def _candidate_paths(path: Path) -> Iterator[Path]:
    """Yields each file or folder at ``path`` that could be a table."""
    children = [each for each in sorted(path.iterdir()) if _has_data(each)] if path.is_dir() else []
    if not children or any(map(is_partition, children)):
        yield path
    else:
        yield from children


def _has_data(path: Path) -> bool:
    if path.name.startswith((".", "_", "~$")):  # Excel locks a workbook with a file ~$NAME
        return False
    if path.is_dir():
        return any(map(_has_data, path.iterdir()))
    suffixes = [
        suffix.lower() for suffix in path.suffixes if suffix.lower() not in COMPRESSION_BY_SUFFIX
    ]
    return path.is_file() and bool(suffixes) and suffixes[-1] in FILE_KIND_BY_SUFFIX


def _list_data_files(folder: Path) -> Iterator[Path]:
    paths = list(filter(_has_data, folder.iterdir()))
    for path in sorted(paths, key=build_file_sort_key(paths)):
        yield from _list_data_files(path) if path.is_dir() else [path]


def _stem(path: Path) -> str:
    return (path.resolve().name if path.is_dir() else path.name).partition(".")[0]


def _to_table_name(text: str) -> str:
    name = normalize_name(unicodedata.normalize("NFC", text))
    return name if name[:1].isalpha() else f"table_{name}"


def _series_name(path: Path) -> str:
    """Returns a file's name without dates and numbers, falling back to the folder name."""
    stem = unicodedata.normalize("NFC", _stem(path)).casefold()
    if _VERSION_PATTERN.search(stem):
        return stem
    words = [] if re.match(r"part-\d", stem) else _WORD_PATTERN.findall(stem)
    name_words = [
        word
        for word, next_word in zip(words, [*words[1:], ""], strict=False)
        if not (
            word.isdigit()
            or is_month_name(word)
            or (word in _PARTITION_WORDS and next_word.isdigit())
        )
    ]
    return _to_table_name("_".join(name_words) or path.absolute().parent.name)


def _merge_parts(name: str, parts: Sequence[TableFiles], format: Format) -> Sequence[TableFiles]:
    """Merges the parts into one table if their columns are similar."""
    if len(parts) == 1:
        return parts
    if len({_strip_extensions(part.path) for part in parts}) < len(parts):
        return parts  # orders.csv and orders.parquet probably have the same rows
    first_header, *other_headers = [
        {normalize_name(column) for column in open_file(part.files[0], format, {}).names}
        for part in parts
    ]
    if any(
        len(first_header & header) < _MIN_COLUMN_OVERLAP * len(first_header | header)
        for header in other_headers
    ):
        _require_headers([part.files[0] for part in parts], format)
        return parts
    files = [file for part in parts for file in part.files]
    order = build_file_sort_key(file.path.absolute() for file in files)
    files.sort(key=lambda file: order(file.path.absolute()))
    return [TableFiles(name, files[0].path, files)]


def _require_headers(files: Sequence[DataFile], format: Format) -> None:
    """Raises BadInput if a file has no header but another file with as many columns does."""
    headers = [(file, open_file(file, format, {}).names) for file in files if file.kind != "json"]
    headers_by_width = {
        len(row): (file, row)
        for file, row in headers
        if not any(map(_DATA_VALUE_PATTERN.fullmatch, row))
    }
    for file, row in headers:
        other_file, names = headers_by_width.get(len(row), (file, row))
        if any(map(_DATA_VALUE_PATTERN.fullmatch, row)) and not any(set(row) & set(names)):
            raise BadInput(
                f"{file.name} seems to have no header: it starts with {', '.join(row[:3])}",
                f"Add the same header as in {other_file.name}: {', '.join(names)}.",
            )


def _strip_extensions(path: Path) -> Path:
    while path.suffix.lower() in (*FILE_KIND_BY_SUFFIX, *COMPRESSION_BY_SUFFIX):
        path = path.with_suffix("")
    return path
