"""Immutable files of sorted event id digests, which make up an id index.

A segment holds records of four little-endian 64-bit integers, sorted by the first, followed by one
CRC-32 for each page of records. A page is verified when it is first used, so opening a segment
reads nothing.
"""

from __future__ import annotations

import uuid
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from zlib import crc32

import numpy as np
import numpy.typing as npt

from tondo.features.errors import DamagedData
from tondo.features.system.files import atomic_write
from tondo.features.values.distinct import sorted_distinct

Integers = npt.NDArray[np.int64]
DIGEST_START, DIGEST_END, AVAILABLE_AT, FILE_KEY = range(4)
"""A record's fields: the halves of the digest, a time in UTC µs, and the event's data file."""
_FIELDS, _RECORD_BYTES, _CHECKSUM_BYTES = 4, 32, 4
_PAGE_RECORDS = 128
_MERGE_RECORDS = 500_000
"""The approximate number of records that a merge holds in memory."""


class DamagedIndex(DamagedData):
    """Raised when a file of an id index is damaged. The index can be rebuilt from the lake."""


class IdSegment:
    """A memory-mapped segment with ``size`` records, at least one.

    Opening and reading raise DamagedIndex if the file is damaged.
    """

    def __init__(self, path: Path, size: int) -> None:
        self.path, self.size = path, size
        page_count, end = -(-size // _PAGE_RECORDS), size * _RECORD_BYTES
        if not path.exists() or path.stat().st_size != end + page_count * _CHECKSUM_BYTES:
            raise DamagedIndex(f"{path} is missing or has the wrong size")
        data = np.asarray(np.memmap(path, np.uint8, "r"))
        self._records = data[:end].view("<i8").reshape(size, _FIELDS)
        self._checksums = data[end:].view("<u4")
        self._is_verified = np.zeros(page_count, dtype=bool)

    def find(self, digests: Integers) -> tuple[Integers, Integers]:
        """Returns (row in ``digests``, record) for all matches, as two arrays of equal length."""
        starts = self.search(digests[:, DIGEST_START])
        next_values = self._records[np.minimum(starts, self.size - 1), DIGEST_START]
        rows = np.flatnonzero(next_values == digests[:, DIGEST_START])
        ends = self.search(digests[rows, DIGEST_START], after_equal=True)
        counts = ends - starts[rows]  # the lake may have an id several times
        positions = np.repeat(ends - np.cumsum(counts), counts) + np.arange(counts.sum())
        rows, records = np.repeat(rows, counts), self.take(positions)
        is_match = records[:, DIGEST_END] == digests[rows, DIGEST_END]
        return rows[is_match], records[is_match]

    def search(self, values: Integers, *, after_equal: bool = False) -> Integers:
        """Returns the position at which each value would be inserted into the first field."""
        column = self._records[:, DIGEST_START]
        positions = np.searchsorted(column, values, "right" if after_equal else "left")
        # A binary search ends between a smaller and a larger record. If both are intact, the
        # result is right, whatever else the search has read.
        self._verify(np.concatenate([positions - 1, positions]).clip(0, self.size - 1))
        return positions

    def take(self, positions: Integers) -> Integers:
        """Returns the records at these positions."""
        self._verify(positions)
        return self._records.take(positions, axis=0)

    def _verify(self, positions: Integers) -> None:
        pages = positions // _PAGE_RECORDS
        for page in sorted_distinct(pages[~self._is_verified[pages]]).tolist():
            if _checksum(self._records, page) != self._checksums[page]:
                raise DamagedIndex(f"page {page} of {self.path} is damaged")
            self._is_verified[page] = True


def write_segment(folder: Path, batches: Iterable[Integers]) -> IdSegment:
    """Sorts each batch of records and writes them all. The batches' ranges must be ascending."""
    path, size = folder / f"{uuid.uuid4().hex}.ids", 0
    checksums: list[int] = []
    last_page = np.empty((0, _FIELDS), "<i8")
    with atomic_write(path) as temp_path, temp_path.open("wb") as file:
        for batch in batches:
            records = batch.take(np.argsort(batch[:, DIGEST_START]), axis=0)
            file.write(records.astype("<i8", copy=False).tobytes())
            size += len(records)
            records = np.concatenate([last_page, records], dtype="<i8")
            full_pages = len(records) // _PAGE_RECORDS
            checksums += [_checksum(records, page) for page in range(full_pages)]
            last_page = records[full_pages * _PAGE_RECORDS :]
        if len(last_page):
            checksums.append(_checksum(last_page, 0))
        file.write(np.array(checksums, "<u4").tobytes())
    return IdSegment(path, size)


def read_by_range(segments: Sequence[IdSegment], file_keys: Sequence[int]) -> Iterator[Integers]:
    """Yields the records of these data files from all segments, in ascending digest ranges."""
    count = sum(segment.size for segment in segments) // _MERGE_RECORDS + 1
    # Digests are uniformly distributed, so equal ranges have about the same number of records.
    limits = np.array([(n << 64) // count - (1 << 63) for n in range(1, count)], np.int64)
    bounds = {segment: [0, *segment.search(limits), segment.size] for segment in segments}
    for n in range(count):
        records = np.concatenate(
            [segment.take(np.arange(ends[n], ends[n + 1])) for segment, ends in bounds.items()]
        )
        yield records[np.isin(records[:, FILE_KEY], file_keys)]


def split_digests(digests: Iterable[bytes]) -> Integers:
    """Converts 16-byte digests to rows of two integers."""
    return np.frombuffer(b"".join(digests), "<i8").reshape(-1, 2)


def _checksum(records: Integers, page: int) -> int:
    return crc32(records[page * _PAGE_RECORDS : (page + 1) * _PAGE_RECORDS].data)
