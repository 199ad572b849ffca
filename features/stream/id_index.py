"""A persistent index of the event ids in a table's data files.

Data files never change, so each is indexed once, for all snapshots that contain it. The index is a
cache: it has checksums instead of being synced to disk, and is rebuilt if it is lost or damaged.
"""

from __future__ import annotations

import logging
from collections.abc import Collection, Iterable, Sequence
from pathlib import Path
from zlib import crc32

import numpy as np
import orjson

from tondo.features.stream.id_segments import (
    FILE_KEY,
    DamagedIndex,
    IdSegment,
    Integers,
    read_by_range,
    write_segment,
)
from tondo.features.system.files import atomic_write

_MANIFEST_FILE = "manifest"
_CHECKSUM_BYTES = 4

_log = logging.getLogger("tondo.stream")


class IdIndex:
    """The segments in a folder, with a manifest of the data files and snapshots that they cover.

    Methods raise OSError if the storage fails, and DamagedIndex if they read a damaged segment.

    Attributes:
        segments: Each segment's number of records, by file key. A file is in at most one segment.
        snapshots: The file keys of each completely indexed snapshot, by its fingerprint.
        is_forked: Whether an ``IndexFork`` shares the folder, so that no file may be deleted.
    """

    def __init__(self, folder: Path) -> None:
        self.folder, self.is_forked = folder, False
        self.segments: dict[IdSegment, dict[int, int]] = {}
        self.snapshots: dict[str, list[int]] = {}
        try:
            self._load()
        except DamagedIndex as error:
            self.reset(error)

    def file_keys(self) -> set[int]:
        """Returns the keys of the indexed data files."""
        return set[int]().union(*self.segments.values(), *self.snapshots.values())

    def add_files(self, records: Integers) -> None:
        """Adds all records of some new data files."""
        if not len(records):
            return
        self.folder.mkdir(parents=True, exist_ok=True)
        keys, counts = np.unique(records[:, FILE_KEY], return_counts=True)
        segment = self._write_segment([records])
        self.segments[segment] = dict(zip(keys.tolist(), counts.tolist(), strict=True))
        self._rewrite(_segments_to_merge(self.segments), self.file_keys())
        self._save()

    def add_snapshot(self, fingerprint: str, file_keys: list[int]) -> None:
        """Records a snapshot whose data files have all been added."""
        self.snapshots[fingerprint] = file_keys
        self._save()

    def keep_only(self, fingerprints: Collection[str]) -> None:
        """Forgets all other snapshots, and shrinks segments that are now at least half unused."""
        if all(fingerprint in fingerprints for fingerprint in self.snapshots):
            return
        self.snapshots = {f: keys for f, keys in self.snapshots.items() if f in fingerprints}
        live_keys = set[int]().union(*self.snapshots.values())
        sparse_segments = [
            segment
            for segment, counts in self.segments.items()
            if 2 * sum(counts[key] for key in counts.keys() & live_keys) <= segment.size
        ]
        self._rewrite(sparse_segments, live_keys)
        self._save()

    def reset(self, error: DamagedIndex) -> None:
        """Empties a damaged index."""
        _log.warning("rebuilding the event id index: %s", error)
        self.segments, self.snapshots = {}, {}
        self._save()

    def _rewrite(self, segments: Sequence[IdSegment], file_keys: set[int]) -> None:
        """Replaces segments with a single one that has only the records of these data files."""
        counts = {
            key: count
            for segment in segments
            for key, count in self.segments[segment].items()
            if key in file_keys
        }
        if counts:
            self.segments[self._write_segment(read_by_range(segments, [*counts]))] = counts
        for segment in segments:
            del self.segments[segment]

    def _write_segment(self, batches: Iterable[Integers]) -> IdSegment:
        return write_segment(self.folder, batches)

    def _load(self) -> None:
        path = self.folder / _MANIFEST_FILE
        if not path.exists():
            return
        data = path.read_bytes()
        content = data[:-_CHECKSUM_BYTES]
        if not content or data != _with_checksum(content):
            raise DamagedIndex(f"{path} is damaged")
        manifest = orjson.loads(content)
        self.snapshots = manifest["snapshots"]
        for name, pairs in manifest["segments"].items():
            counts = dict(pairs)
            self.segments[IdSegment(self.folder / name, sum(counts.values()))] = counts

    def _save(self) -> None:
        """Writes the manifest, then deletes the files that it does not list."""
        segments = {s.path.name: [*counts.items()] for s, counts in self.segments.items()}
        content = orjson.dumps({"segments": segments, "snapshots": self.snapshots})
        self.folder.mkdir(parents=True, exist_ok=True)
        with atomic_write(self.folder / _MANIFEST_FILE) as temp_path:
            temp_path.write_bytes(_with_checksum(content))
        for path in () if self.is_forked else self.folder.iterdir():
            if path.name != _MANIFEST_FILE and path.name not in segments:
                path.unlink(missing_ok=True)


class IndexFork(IdIndex):
    """A private copy of an index, which another thread can extend. The two share their segments."""

    def __init__(self, original: IdIndex) -> None:
        assert not original.is_forked, "an index has one fork at a time"
        self._original, original.is_forked = original, True
        self._own_segments: set[IdSegment] = set()
        super().__init__(original.folder)

    def commit(self) -> None:
        """Overwrites the original. Snapshots added to it meanwhile are indexed again when used."""
        original = self._original
        original.segments, original.snapshots = self.segments, self.snapshots
        self._own_segments, original.is_forked = set(), False
        original._save()

    def close(self) -> None:
        """Deletes the segments that were not committed."""
        self.segments, self._original.is_forked = {}, False
        self._save()

    def _write_segment(self, batches: Iterable[Integers]) -> IdSegment:
        segment = super()._write_segment(batches)
        self._own_segments.add(segment)
        return segment

    def _load(self) -> None:
        self.segments, self.snapshots = {**self._original.segments}, {**self._original.snapshots}

    def _save(self) -> None:
        for segment in self._own_segments.difference(self.segments):
            segment.path.unlink(missing_ok=True)
            self._own_segments.remove(segment)


def _segments_to_merge(segments: Collection[IdSegment]) -> list[IdSegment]:
    """Selects segments so that each one is then larger than all smaller ones together.

    This keeps the number of segments logarithmic, and also how often a record is rewritten.
    """
    candidates = sorted(segments, key=lambda segment: segment.size)
    while candidates and candidates[-1].size > sum(segment.size for segment in candidates[:-1]):
        candidates.pop()
    return candidates


def _with_checksum(content: bytes) -> bytes:
    return content + crc32(content).to_bytes(_CHECKSUM_BYTES, "little")
