"""Rejects data files whose rows a Delta, Iceberg or Hudi table has overwritten or deleted.

These formats leave old files in place, and only their metadata records which files are current.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from pathlib import Path, PurePosixPath
from typing import Any
from urllib.parse import unquote

import orjson
from pyarrow.fs import FileSelector, FileSystem, FileType, LocalFileSystem

from tondo.features.errors import BadInput

METADATA_FOLDERS = ("_delta_log", "metadata", ".hoodie")
"""The subfolders in which Delta, Iceberg and Hudi keep their metadata."""
_DELTA_COMMIT_PATTERN = re.compile(r"\d{20}\.json")
_ICEBERG_METADATA_PATTERN = re.compile(r"v?(\d+).*\.metadata\.json(?:\.gz)?")


def check_files_are_current(
    storage: FileSystem,
    files: Sequence[PurePosixPath],
    folders: Iterable[PurePosixPath],
    scheme: str = "",
) -> None:
    """Raises BadInput if any file may be a stale part of a Delta, Iceberg or Hudi table.

    ``scheme`` is the URL prefix for paths in ``storage``, such as ``s3://``.
    """
    for root in sorted(set(folders)):
        delta_files, iceberg_files, hudi_files = (
            list_file_names(storage, root / name) for name in METADATA_FOLDERS
        )
        if not (delta_files or iceberg_files or hudi_files):
            continue
        table_files, address = (
            [file for file in files if file.is_relative_to(root)],
            f"{scheme}{root}",
        )
        if delta_files and _has_old_delta_files(storage, root, delta_files, table_files):
            raise _stale_files_error(address, "a Delta", f"Delta({address!r})")
        if metadata_name := _newest_iceberg_metadata(iceberg_files):
            metadata_path = f"{address}/metadata/{metadata_name}"
            names = {file.name for file in table_files if file.is_relative_to(root / "data")}
            if names:
                _check_iceberg_files(address, metadata_path, names)
        if "hoodie.properties" in hudi_files and table_files:
            raise _stale_files_error(address, "a Hudi", None)


def is_iceberg_metadata(folder: Path) -> bool:
    """Checks whether a local folder has the metadata of an Iceberg table."""
    return folder.name == "metadata" and _local_iceberg_metadata(folder.parent) is not None


def check_has_all_files(folder: Path, files: Sequence[Path]) -> None:
    """Raises BadInput if a folder is an Iceberg table whose data files are not ``files``."""
    if metadata_path := _local_iceberg_metadata(folder):
        address, names = str(folder.absolute()), {file.name for file in files}
        if names != _check_iceberg_files(address, metadata_path, names):
            raise BadInput(
                f"{address} is an Iceberg table with data files in other folders",
                _in_place_hint(_iceberg_reader(address, metadata_path)),
            )


def newest_iceberg_metadata_path(storage: FileSystem, root: PurePosixPath) -> str | None:
    """Returns the path of a table's newest metadata file, relative to its folder."""
    name = _newest_iceberg_metadata(list_file_names(storage, root / "metadata"))
    return name and f"metadata/{name}"


def _local_iceberg_metadata(folder: Path) -> str | None:
    path = newest_iceberg_metadata_path(LocalFileSystem(), PurePosixPath(folder.absolute()))
    return path and f"{folder.absolute()}/{path}"


def _in_place_hint(reader: str) -> str:
    return f"Read it in place with Source(at={reader}), or export it as Parquet."


def _iceberg_reader(address: str, metadata_path: str) -> str:
    """Prefers the folder of a table in a Hadoop catalog, which also has its later versions."""
    return f"Iceberg({address if '/metadata/v' in metadata_path else metadata_path!r})"


def _stale_files_error(address: str, kind: str, reader: str | None) -> BadInput:
    return BadInput(
        f"{address} is {kind} table, so its data files may contain overwritten or deleted rows",
        _in_place_hint(reader)
        if reader
        else "Export its current rows as Parquet, and read those files.",
    )


def list_file_names(storage: FileSystem, folder: PurePosixPath) -> list[str]:
    """Lists a folder's file names. Returns [] if the folder is missing or unreadable."""
    try:
        entries = storage.get_file_info(FileSelector(str(folder), allow_not_found=True))
    except OSError:  # a reader may have no permission for the folders above its data
        return []
    return sorted(entry.base_name for entry in entries if entry.type == FileType.File)


def _has_old_delta_files(
    storage: FileSystem,
    root: PurePosixPath,
    log_files: Sequence[str],
    files: Sequence[PurePosixPath],
) -> bool:
    """Checks for outdated files by replaying the log, since ``deltalake`` is optional.

    A file whose commit has expired from the log cannot be confirmed, and counts as old.
    """
    is_current: dict[PurePosixPath, bool] = {}
    commits = list(filter(_DELTA_COMMIT_PATTERN.fullmatch, log_files))
    try:
        for commit in commits:
            with storage.open_input_stream(str(root / "_delta_log" / commit)) as stream:
                actions = [orjson.loads(line) for line in stream.read().splitlines() if line]
            for kind in ("remove", "add"):  # one commit may remove a file and add it again
                for change in (action[kind] for action in actions if action.get(kind)):
                    is_fully_live = kind == "add" and not change.get("deletionVector")
                    is_current[root / unquote(change["path"])] = is_fully_live
    except OSError, orjson.JSONDecodeError:
        return True
    has_all_commits = commits[:1] == [f"{0:020}.json"]
    for file in files:
        # A part file that no commit names is left over from a failed write.
        is_unrelated = has_all_commits and not file.name.startswith("part-")
        if not is_current.get(file, is_unrelated):
            return True
    return False


def _newest_iceberg_metadata(names: Iterable[str]) -> str | None:
    matches = filter(None, map(_ICEBERG_METADATA_PATTERN.fullmatch, names))
    names_by_version = {int(match[1]): match[0] for match in matches}
    return names_by_version[max(names_by_version)] if names_by_version else None


def _check_iceberg_files(address: str, metadata_path: str, names: set[str]) -> set[str]:
    """Returns the names of a table's data files. Raises BadInput if ``names`` would be misread."""
    from pyiceberg.table import StaticTable

    reader = _iceberg_reader(address, metadata_path)
    try:
        table = StaticTable.from_metadata(metadata_path)
        tasks = {PurePosixPath(t.file.file_path).name: t for t in table.scan().plan_files()}
    except OSError, ValueError:  # a copy of a table still refers to the original's manifests
        raise _stale_files_error(address, "an Iceberg", reader) from None
    if any(name not in tasks or tasks[name].delete_files for name in names):
        raise _stale_files_error(address, "an Iceberg", reader)
    if _has_renamed_columns(table):
        raise BadInput(
            f"{address} is an Iceberg table with renamed or replaced columns, which its data files "
            "may have under other names",
            _in_place_hint(reader),
        )
    return set(tasks)


def _has_renamed_columns(table: Any) -> bool:
    from pyiceberg.schema import index_name_by_id

    columns = {item for each in table.schemas().values() for item in index_name_by_id(each).items()}
    return len(columns) > min(len(dict(columns)), len({name for _, name in columns}))
