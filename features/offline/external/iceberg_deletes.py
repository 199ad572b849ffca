"""Matches an Iceberg table's delete files with its data files, and reads each of them once.

PyIceberg attaches a deletion vector to all older files of its partition, and decodes a whole
Puffin file for each of them.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from os import SEEK_END
from typing import Any

from pyiceberg.io import FileIO
from pyiceberg.io.pyarrow import _read_deletes
from pyiceberg.manifest import DataFile, DataFileContent, FileFormat, ManifestEntry
from pyiceberg.table import FileScanTask
from pyiceberg.table.delete_file_index import DeleteFileIndex
from pyiceberg.table.deletion_vector import PROPERTY_REFERENCED_DATA_FILE
from pyiceberg.table.puffin import PuffinFile

from tondo.features.errors import BadInput
from tondo.features.offline.metadata_cache import metadata_cache

_TRAILER_BYTES = 12
"""A Puffin file ends with its footer's size, flags and magic number. The magic also precedes it."""


def match_deletes(io: FileIO, entries: Sequence[ManifestEntry]) -> list[FileScanTask]:
    """Returns the data files among a snapshot's entries, each with its delete files."""
    index, data, puffins = DeleteFileIndex(), [], dict[tuple[DataFile, int], None]()
    for entry in entries:
        file = entry.data_file
        if file.content == DataFileContent.DATA:
            data.append(entry)
        elif file.content == DataFileContent.EQUALITY_DELETES:
            raise BadInput(
                f"{file.file_path} has equality deletes, which cannot be read",
                "In Spark, call rewrite_data_files with options => map('rewrite-all', 'true', "
                "'remove-dangling-deletes', 'true').",
            )
        elif file.file_format == FileFormat.PUFFIN:
            puffins[file, entry.sequence_number or 0] = None
        else:
            index.add_delete_file(entry, file.partition)
    vectors = defaultdict[str, list[tuple[DataFile, int]]](list)
    for file, number in puffins:
        for path in _referenced_paths(io, file):
            vectors[path].append((file, number))
    tasks = []
    for entry in data:
        file, number = entry.data_file, entry.sequence_number or 0
        deletes = index.for_data_file(number, file, file.partition)
        deletes |= {each for each, deleted_at in vectors[file.file_path] if deleted_at >= number}
        tasks.append(FileScanTask(file, deletes))
    return tasks


def with_deleted_positions(
    io: FileIO, tasks: Sequence[FileScanTask]
) -> Iterator[tuple[FileScanTask, list[Any]]]:
    """Yields each task with arrays of its deleted rows. Keeps a delete file until its last use."""
    uses = Counter(file for task in tasks for file in task.delete_files)
    decoded: dict[DataFile, dict[str, Any]] = {}
    for task in tasks:
        positions = []
        for file in task.delete_files:
            if file not in decoded:
                decoded[file] = _read_deletes(io, file)
            uses[file] -= 1
            by_path = decoded[file] if uses[file] else decoded.pop(file)
            if task.file.file_path in by_path:
                positions.append(by_path[task.file.file_path])
        yield task, positions


def _referenced_paths(io: FileIO, file: DataFile) -> list[str]:
    """Reads them from the footer, because PyIceberg drops that field of a manifest."""
    paths: dict[str, list[str]] = metadata_cache().setdefault(PuffinFile, {})
    if file.file_path not in paths:
        with io.new_input(file.file_path).open() as stream:
            stream.seek(-_TRAILER_BYTES, SEEK_END)
            size = int.from_bytes(stream.read(4), "little") + _TRAILER_BYTES + 4
            stream.seek(-size, SEEK_END)
            blobs = PuffinFile(stream.read(size)).footer.blobs
        paths[file.file_path] = [blob.properties[PROPERTY_REFERENCED_DATA_FILE] for blob in blobs]
    return paths[file.file_path]
