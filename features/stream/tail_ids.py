"""Finds the events that a version's tail already contains, so that its head can skip them."""

from __future__ import annotations

import hashlib
import shutil
import uuid
from collections.abc import Sequence
from dataclasses import replace
from pathlib import Path
from typing import Any
from weakref import WeakValueDictionary

import numpy as np
import orjson
import pyarrow as pa

from tondo.features.algebra.view import Mask, Times, event_ids, on_time_events, to_micros_array
from tondo.features.definitions.sources import Source
from tondo.features.offline.events import open_event_table
from tondo.features.offline.hybrid.boundary import read_boundary
from tondo.features.offline.lake import Condition, Lake, filter_rows
from tondo.features.offline.tables.event_files import group_files
from tondo.features.online.loading.tail_cells import rechunk_tables
from tondo.features.online.provenance import Version
from tondo.features.stream.id_index import IdIndex, IndexFork
from tondo.features.stream.id_segments import (
    AVAILABLE_AT,
    FILE_KEY,
    DamagedIndex,
    Integers,
    split_digests,
)
from tondo.features.stream.ids import id_digests
from tondo.features.system.files import storage

INDEX_FOLDER = ".ids"
"""The subfolder of a checkpoint that holds id indexes. Backups skip hidden folders."""
_FORMAT_VERSION = 1
_BATCH_ROWS = 500_000
_FILE_KEY_COLUMN = "__file_key"
_DESCRIPTION = "event id index"


class TailIdCache:
    """Keeps an id index in a checkpoint's folder for each source, shared by views and versions."""

    def __init__(self, lake: Lake, checkpoint_folder: Path) -> None:
        self._lake, self._folder = lake, checkpoint_folder / INDEX_FOLDER
        self._indexes: dict[Path, IdIndex] = {}
        self._open_tails = WeakValueDictionary[tuple[Path, int, int], TailIds]()

    def open(self, source: Source, version: Version) -> TailIds | None:
        """Returns a tail's event ids, or None if the source has no ids or the tail no snapshot.

        Raises NotFound if the lake no longer has the snapshot that the tail was read from.
        """
        if not source.id_columns or version.snapshot == 0:
            return None
        folder = self._folder / _index_name(source)
        key = folder, version.snapshot, version.cut
        if (tail := self._open_tails.get(key)) is not None:
            return tail
        with storage(folder, _DESCRIPTION):
            tail = TailIds(self._open_index(folder), self._lake, source, version)
        self._open_tails[key] = tail
        return tail

    def draft(self, source: Source, version: Version) -> IndexDraft | None:
        """Returns a draft that indexes a tail's new data files, or None if there can be none."""
        if not source.id_columns or version.snapshot == 0 or not hasattr(self._lake, "files"):
            return None
        folder = self._folder / _index_name(source)
        with storage(folder, _DESCRIPTION):
            return IndexDraft(self._open_index(folder), self._lake, source, version)

    def remove_unused(self) -> None:
        """Frees the disk space of tails that are no longer referenced."""
        tails = self._open_tails.values()
        fingerprints = {each for t in tails for each in (t.fingerprint, t.external_fingerprint)}
        with storage(self._folder, _DESCRIPTION):
            for index in self._indexes.values():
                try:
                    index.keep_only(fingerprints)
                except DamagedIndex as error:
                    index.reset(error)
            for folder in set(self._folder.glob("*")).difference(self._indexes):
                shutil.rmtree(folder, ignore_errors=True)

    def _open_index(self, folder: Path) -> IdIndex:
        if folder not in self._indexes:
            self._indexes[folder] = IdIndex(folder)
        return self._indexes[folder]


class IndexDraft:
    """Adds a tail to a fork of an index. Only ``build`` may run while the index is in use."""

    def __init__(self, index: IdIndex, lake: Lake, source: Source, version: Version) -> None:
        self._fork = IndexFork(index)
        self._lake, self._source, self._version = lake, source, version

    def build(self) -> None:
        """Reads and indexes the tail's new data files."""
        TailIds(self._fork, self._lake, self._source, self._version)

    def commit(self) -> None:
        """Replaces the index's contents with the draft's."""
        with storage(self._fork.folder, _DESCRIPTION):
            self._fork.commit()

    def close(self) -> None:
        """Deletes the draft's files, unless it was committed."""
        with storage(self._fork.folder, _DESCRIPTION):
            self._fork.close()


class TailIds:
    """The ids of the on-time events in a version's snapshot that were available before its cut.

    With a duplicate window, only the data files that reach into the last window are indexed.
    """

    def __init__(self, index: IdIndex, lake: Lake, source: Source, version: Version) -> None:
        self._index, self._source, self._version = index, source, version
        self._lake: Any = lake
        self._has_files = hasattr(lake, "files")
        # An in-memory lake has nothing that identifies its rows, so they are read every time.
        self.fingerprint: str = (
            lake.fingerprint(source.table, version.snapshot)
            if hasattr(lake, "fingerprint")
            else uuid.uuid4().hex
        )
        self._conditions = []
        if source.duplicate_window is not None:
            start = version.cut - source.duplicate_window
            self._conditions.append(Condition(source.available_at, ">=", start))
            self.fingerprint += f" since {start}"
        self.external_fingerprint, self._since_boundary = "", list[Condition]()
        if source.is_hybrid:
            boundary = read_boundary(lake, source, version.snapshot)
            self.external_fingerprint = repr((boundary, self._conditions))
            self.fingerprint += f" from {boundary.time}"
            self._since_boundary.append(Condition(source.event_time, ">=", boundary.time))
        self.contains([])  # builds the index now, and not when the first event arrives

    def contains(self, digests: Sequence[bytes | None], times: Times | None = None) -> Mask:
        """Returns a mask of the ids that are duplicates if they arrive at ``times`` (UTC µs).

        The times default to the cut, and results for earlier ones are undefined. None is never a
        duplicate.
        """
        times = np.full(len(digests), self._version.cut) if times is None else times
        with storage(self._index.folder, _DESCRIPTION):
            try:
                return self._look_up(digests, times)
            except DamagedIndex as error:
                self._index.reset(error)
                return self._look_up(digests, times)

    def _look_up(self, digests: Sequence[bytes | None], times: Times) -> Mask:
        if self.fingerprint not in self._index.snapshots:
            file_keys = self._index_new_files() if self._has_files else self._index_all_rows()
            self._index.add_snapshot(self.fingerprint, [*file_keys, *self._index_external_rows()])
        is_member = np.zeros(len(digests), dtype=bool)
        rows = np.flatnonzero([digest is not None for digest in digests])
        values = split_digests(filter(None, digests))
        for segment in self._index.segments:
            matches, records = segment.find(values)
            if len(matches):
                in_tail = np.isin(records[:, FILE_KEY], self._index.snapshots[self.fingerprint])
                in_tail &= records[:, AVAILABLE_AT] < self._version.cut
                if (window := self._source.duplicate_window) is not None:
                    in_tail &= records[:, AVAILABLE_AT] >= times[rows[matches]] - window
                is_member[rows[matches[in_tail]]] = True
        return is_member

    def _index_new_files(self) -> list[int]:
        """Adds the snapshot's data files that the index lacks, and returns the keys of all."""
        source, indexed_keys = self._source, self._index.file_keys()
        files = self._lake.files(
            source.table,
            snapshot=self._version.snapshot,
            where=[*self._conditions, *self._since_boundary],
        )
        # Another boundary selects other rows of the same file.
        suffix = "".join(f" from {each.value}" for each in self._since_boundary)
        keys = {file.path: _file_key(file.path + suffix) for file in files}
        new_files = [file for file in files if keys[file.path] not in indexed_keys]
        for group in group_files(new_files, _BATCH_ROWS):
            events = self._lake.read(source.table, group, columns=_columns(source))
            row_keys = np.repeat([keys[file.path] for file in group], [file.rows for file in group])
            self._index.add_files(_to_records(events, row_keys, source, self._since_boundary))
        return [*keys.values()]

    def _index_all_rows(self) -> list[int]:
        """Adds the snapshot as if it were one data file, and returns that file's key in a list."""
        source, key = self._source, _file_key(self.fingerprint)
        events = self._lake.scan(
            source.table,
            columns=_columns(source),
            snapshot=self._version.snapshot,
            where=self._since_boundary,
        )
        self._index.add_files(_to_records(events, np.full(events.num_rows, key), source))
        return [key]

    def _index_external_rows(self) -> list[int]:
        """Adds the rows before a hybrid source's boundary, and returns the keys of the batches."""
        source = self._source
        # If the id includes the event time, all copies are on the same side of the boundary.
        if not source.is_hybrid or source.event_time in source.id_columns:
            return []
        if self.external_fingerprint not in self._index.snapshots:
            where = [*self._conditions, replace(self._since_boundary[0], operator="<")]
            table, keys = open_event_table(source, self._lake), []
            batches = table.pieces(self._version.snapshot, _columns(source), where)
            for events in rechunk_tables(batches):
                keys.append(_file_key(uuid.uuid4().hex))  # another attempt may get other batches
                self._index.add_files(_to_records(events, np.full(len(events), keys[-1]), source))
            self._index.add_snapshot(self.external_fingerprint, keys)
        return self._index.snapshots[self.external_fingerprint]


def remove_id_indexes(checkpoints_folder: Path, table: str) -> None:
    """Deletes a table's indexes from the checkpoints of all streams, since any may join it."""
    with storage(checkpoints_folder, _DESCRIPTION):
        for folder in list(checkpoints_folder.glob(f"*/*/{INDEX_FOLDER}/{_hash(table)}-*")):
            shutil.rmtree(folder)


def _to_records(
    events: pa.Table, file_keys: Integers, source: Source, where: Sequence[Condition] = ()
) -> Integers:
    events = events.append_column(_FILE_KEY_COLUMN, pa.array(file_keys))
    events = on_time_events(filter_rows(events, where), source)
    ids = event_ids(events, source)
    events = events.filter(ids.is_valid())
    digests = split_digests(filter(None, id_digests(ids)))
    times = to_micros_array(events.column(source.available_at))
    return np.column_stack([digests, times, events.column(_FILE_KEY_COLUMN).to_numpy()])


def _columns(source: Source) -> list[str]:
    return [*dict.fromkeys([*source.id_columns, *source.time_columns])]


def _index_name(source: Source) -> str:
    """Names an index after everything that determines its records, except the data files."""
    id_types = [(name, source.columns[name]) for name in source.id_columns]
    rules: tuple[object, ...] = (
        _FORMAT_VERSION,
        id_types,
        source.event_time,
        source.available_at,
        source.lateness,
    )
    if source.duplicate_window is not None:
        rules += (source.duplicate_window,)
    return f"{_hash(source.table)}-{_hash(orjson.dumps(rules).decode())}"


def _file_key(path: str) -> int:
    return int(_hash(path), 16) - (1 << 63)


def _hash(text: str) -> str:
    return hashlib.blake2b(text.encode(), digest_size=8).hexdigest()
