"""Finds the data files under a path, and their partition columns (such as country=de)."""

from __future__ import annotations

import csv
import hashlib
import os
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import takewhile
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import unquote

import pyarrow as pa
from pyarrow.fs import LocalFileSystem

from tondo.features.errors import BadInput, NotFound
from tondo.features.findings import Finding
from tondo.features.reading.limits import list_some, nesting_error
from tondo.features.reading.spark_streams import UNCOMMITTED_REASON, commit_filter
from tondo.features.reading.table_formats import (
    check_files_are_current,
    check_has_all_files,
    is_iceberg_metadata,
)
from tondo.features.system.files import is_partition
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.naming import short_name

FILE_KIND_BY_SUFFIX = {
    ".parquet": "parquet",
    ".pq": "parquet",
    ".parq": "parquet",
    ".orc": "orc",
    ".arrow": "arrow",
    ".feather": "arrow",
    ".csv": "csv",
    ".tsv": "csv",
    ".tab": "csv",
    ".txt": "csv",
    ".ndjson": "json",
    ".jsonl": "json",
    ".json": "json",
    ".xlsx": "workbook",
    ".xlsm": "workbook",
    ".xls": "workbook",
    ".xlsb": "workbook",
    ".ods": "workbook",
}
COMPRESSION_BY_SUFFIX = {
    ".gz": "gzip",
    ".zst": "zstd",
    ".zstd": "zstd",
    ".bz2": "bz2",
    ".lz4": "lz4",
}
SUPPORTED_SUFFIXES = (
    ".parquet, .orc, .arrow, .csv, .ndjson, .json or .xlsx (text also as .gz or .zst)"
)
_NULL_PARTITION = "__HIVE_DEFAULT_PARTITION__"


@dataclass(frozen=True, slots=True)
class DataFile:
    """A data file. ``folders`` maps Hive partition columns to their string values.

    ``storage`` is the ``pyarrow`` file system that a Parquet or ORC file is on, if not local.
    """

    path: Path
    kind: str
    compression: str | None = None
    folders: Mapping[str, str | None] = field(default_factory=FrozenMap)
    storage: Any = None

    @property
    def name(self) -> str:
        """The file's name, for messages."""
        return self.path.name


def list_data_files(paths: Iterable[str | Path]) -> list[DataFile]:
    """Lists the data files at the given paths. Files within a folder are sorted by name.

    Raises NotFound for a missing path, and BadInput for an unknown file type, an empty folder, or
    outdated files of a Delta, Iceberg or Hudi table.
    """
    files = [file for path in paths for file in _list_files(Path(path))]
    if not files:
        raise BadInput("no files specified", f"Pass one or more files: {SUPPORTED_SUFFIXES}.")
    table_files = [
        file for file in files if FILE_KIND_BY_SUFFIX.get(file.suffix.lower()) in ("parquet", "orc")
    ]
    absolute_paths = [PurePosixPath(file.resolve()) for file in table_files]
    folders = (folder for file in absolute_paths for folder in file.parents)
    check_files_are_current(LocalFileSystem(), absolute_paths, folders)
    return [data_file(file) for file in files]


def source_paths(project: Path, source: str) -> list[Path]:
    """Returns a source's files in a project: ``data/SOURCE.*`` and the folder ``data/SOURCE``."""
    folder, stem = project / "data", short_name(source)
    return sorted([*folder.glob(f"{stem}.*"), *folder.glob(stem)])


def data_file(path: str | Path) -> DataFile:
    """Creates a DataFile for a path. Raises BadInput for an unsupported extension."""
    path = Path(path)
    suffixes = [suffix.lower() for suffix in path.suffixes]
    compression = COMPRESSION_BY_SUFFIX.get(suffixes[-1]) if suffixes else None
    kind = FILE_KIND_BY_SUFFIX.get(next(iter(suffixes[-2 if compression else -1 :]), ""))
    if kind is None or (compression and kind not in ("csv", "json")):
        extension = "".join(suffixes[-1:]) or "no suffix"
        raise BadInput(
            f"{path.name} cannot be read: {extension} is not a known file type",
            f"Use {SUPPORTED_SUFFIXES}.",
        )
    return DataFile(path, kind, compression, FrozenMap(parse_partition_values(path)))


def file_digest(path: Path) -> str:
    """Returns the file's SHA-256 digest as ``sha256:<hex>``."""
    with path.open("rb") as file:
        return f"sha256:{hashlib.file_digest(file, 'sha256').hexdigest()}"


def _list_files(path: Path) -> Iterator[Path]:
    if not path.exists():
        folder = next(folder for folder in path.absolute().parents if folder.exists())
        raise NotFound(f"file {path} not found", f"Check the contents of {folder}.")
    if not path.is_dir():
        yield path
        return
    files = [entry for entry, reason in _walk_folder(path) if reason is None]
    if not files:
        message = "; ".join([f"no files found in {path}", *map(str, skipped_file_warnings([path]))])
        raise BadInput(message, f"Pass a file or a folder of files: {SUPPORTED_SUFFIXES}.")
    check_has_all_files(path, files)
    yield from files


def _walk_folder(
    folder: Path, is_committed: Callable[[str], bool] | None = None
) -> Iterator[tuple[Path, str | None]]:
    """Walks a folder in sorted order, yielding each entry and the reason to skip it, if any."""
    if is_committed is None or not is_partition(folder):
        is_committed = commit_filter(LocalFileSystem(), PurePosixPath(folder.absolute()))
    entries = sorted(folder.iterdir())
    visible = visible_names({entry.name: os.path.isdir(entry) for entry in entries})
    for entry in entries:
        if entry.name not in visible:
            yield (
                entry,
                "files whose names start with _ or a dot are only read if passed explicitly",
            )
        elif entry.is_file():
            yield entry, None if is_committed(entry.name) else UNCOMMITTED_REASON
        elif is_iceberg_metadata(entry):
            yield entry, "the metadata of an Iceberg table has no rows"
        elif not entry.is_dir():
            yield entry, "broken links and special files cannot be read"
        elif entry.is_symlink():
            yield entry, "symbolic links to folders are only followed if passed explicitly"
        elif os.access(entry, os.R_OK | os.X_OK):
            yield from _walk_folder(entry, is_committed)
        else:
            yield entry, "permission denied"


def skipped_file_warnings(paths: Iterable[str | Path]) -> Iterator[Finding]:
    """Yields warnings that list the files and subfolders skipped by ``list_data_files``."""
    for folder in filter(Path.is_dir, map(Path, paths)):
        names_by_reason: dict[str, list[str]] = {}
        checksum_count = 0
        for entry, reason in _walk_folder(folder):
            if reason is not None and entry.suffix == ".crc":  # Spark writes one for every file
                checksum_count += 1
            elif reason is not None:
                name = entry.relative_to(folder).as_posix() + "/" * os.path.isdir(entry)
                names_by_reason.setdefault(reason, []).append(name)
        yield from (
            Finding("skipped-files", f"skipped {list_some(names)}: {reason}", subject=folder.name)
            for reason, names in names_by_reason.items()
        )
        if checksum_count:
            yield Finding(
                "skipped-files",
                f"skipped {checksum_count:,} checksum file{'s' * (checksum_count > 1)} (.crc)",
                subject=folder.name,
            )


def visible_names(is_folder_by_name: Mapping[str, bool]) -> set[str]:
    """Returns the entries of one folder that are not hidden, as ``_SUCCESS`` is.

    Folders such as ``_day=1`` are partitions only if nothing else is visible. Beside ``day=1``,
    ``_tmp_day=1`` is an unfinished write.
    """
    return {name for name in is_folder_by_name if not name.startswith(("_", "."))} or {
        name
        for name, is_folder in is_folder_by_name.items()
        if is_folder and name.startswith("_") and "=" in name
    }


def parse_partition_values(path: Path) -> dict[str, str | None]:
    """Parses the Hive partition values in a file's path, outermost first."""
    columns: list[tuple[str, str | None]] = []
    for folder in takewhile(is_partition, path.absolute().parents):
        name, _, value = folder.name.partition("=")
        columns.append((unquote(name), None if value == _NULL_PARTITION else unquote(value)))
    return dict(reversed(columns))


_FORMAT_NAMES = {"arrow": "Arrow", "csv": "CSV", "json": "JSON", "orc": "ORC", "parquet": "Parquet"}

_READ_ERRORS = (pa.ArrowException, OSError, EOFError, UnicodeError, csv.Error)


@contextmanager
def wrap_read_errors(file: DataFile) -> Iterator[None]:
    """Converts read errors to BadInput. Remote storage errors propagate unchanged."""
    try:
        yield
    except RecursionError:
        raise nesting_error(file.name) from None
    except _READ_ERRORS as error:
        if file.storage is not None and isinstance(error, OSError):
            raise
        reason = str(error).partition("\n")[0]
        raise BadInput(
            f"{file.name} cannot be read as {_FORMAT_NAMES.get(file.kind, file.kind)}: {reason}",
            "Check that the file was written completely and has the right extension.",
        ) from None
