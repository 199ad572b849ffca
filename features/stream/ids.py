"""Tracks the event ids already seen in a log partition or a view's tail, for deduplication."""

from __future__ import annotations

import hashlib
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import replace
from pathlib import Path

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.algebra.compiled import to_plain_list
from tondo.features.algebra.view import event_ids, on_time_events
from tondo.features.definitions.sources import Source
from tondo.features.offline.events import LakeEvents
from tondo.features.offline.lake import OFFSET_COLUMN, Condition, Lake
from tondo.features.online.store import Version
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import ACCEPTED, DUPLICATE, EventBlock

IDS_SPACE = "ids"
_OFFSET_BYTES = 8
_DIGEST_BYTES = 16
_DIGEST_DTYPE = f"S{_DIGEST_BYTES}"


class SeenIds:
    """Maps each id to the offset where it was first accepted. Unsaved ids are held in memory.

    Whether an event is a duplicate depends only on the log before it, so a replay gives the same
    result.
    """

    def __init__(self, checkpoint: Checkpoint, space: str = IDS_SPACE) -> None:
        self._checkpoint = checkpoint
        self.space = space
        self._unsaved_offsets: dict[bytes, int] = {}

    def mark_duplicates(self, block: EventBlock, ids: Sequence[bytes | None]) -> EventBlock:
        """Marks accepted events with previously seen ids as duplicates, and records new ids.

        ``ids`` contains one digest for each event in the block. Null ids are never duplicates.
        """
        offsets = block.events.column(OFFSET_COLUMN).to_pylist()
        accepted_rows = np.flatnonzero(block.outcomes == ACCEPTED).tolist()
        digests_by_row = {row: digest for row in accepted_rows if (digest := ids[row]) is not None}
        saved_offsets = self._checkpoint.get(self.space, list(digests_by_row.values()))
        outcomes, original_offsets = block.outcomes.copy(), {}
        for (row, digest), saved_offset in zip(digests_by_row.items(), saved_offsets, strict=True):
            offset = offsets[row]
            first_offset = (
                int.from_bytes(saved_offset, "big")
                if saved_offset
                else self._unsaved_offsets.setdefault(digest, offset)
            )
            if first_offset < offset:
                outcomes[row], original_offsets[row] = DUPLICATE, first_offset
        return replace(block, ids=ids, outcomes=outcomes, originals=original_offsets)

    def discard_block(self, block: EventBlock) -> None:
        """Removes the ids that were recorded for the events of a block."""
        offsets = block.events.column(OFFSET_COLUMN).to_pylist()
        for digest, offset in zip(block.ids or (), offsets, strict=block.ids is not None):
            if digest is not None and self._unsaved_offsets.get(digest) == offset:
                del self._unsaved_offsets[digest]

    def changes(self) -> Iterator[tuple[bytes, bytes]]:
        """Returns the unsaved ids as checkpoint (key, value) pairs."""
        return (
            (digest, first_offset.to_bytes(_OFFSET_BYTES, "big"))
            for digest, first_offset in self._unsaved_offsets.items()
        )

    def mark_saved(self) -> None:
        """Clears the in-memory ids after they have been saved to the checkpoint."""
        self._unsaved_offsets.clear()


def id_digests(column: pa.ChunkedArray | pa.Array) -> list[bytes | None]:
    """Returns a 16-byte digest for each id, or None for a null id."""
    if isinstance(column, pa.ChunkedArray):
        column = column.combine_chunks()
    return [
        None
        if value is None
        else hashlib.blake2b(repr(value).encode(), digest_size=_DIGEST_BYTES).digest()
        for value in to_plain_list(column, "")
    ]


class DigestSet:
    """A set of 16-byte digests, memory-mapped from an unnamed temporary file in ``folder``.

    The input may contain duplicates.
    """

    def __init__(self, batches: Iterable[Sequence[bytes]], folder: Path | None = None) -> None:
        self._sorted_digests: npt.NDArray[np.bytes_] = np.empty(0, _DIGEST_DTYPE)
        with tempfile.TemporaryFile(dir=folder) as file:
            for digests in batches:
                file.write(b"".join(digests))
            file.flush()
            if file.tell():
                self._sorted_digests = np.memmap(file, _DIGEST_DTYPE, "r+")
                self._sorted_digests.sort()

    def __len__(self) -> int:
        return len(self._sorted_digests)

    def contains(self, digests: Sequence[bytes | None]) -> npt.NDArray[np.bool_]:
        """Returns a boolean membership mask for the digests. None is never a member."""
        if not len(self):
            return np.zeros(len(digests), dtype=bool)
        values = np.array([digest or b"" for digest in digests], _DIGEST_DTYPE)
        indices = np.searchsorted(self._sorted_digests, values)
        return np.asarray(self._sorted_digests[np.minimum(indices, len(self) - 1)] == values)


class TailIdCache:
    """Loads each tail's event ids from the lake, cached in temporary files in ``folder``."""

    def __init__(self, lake: Lake, source: Source, folder: Path | None = None) -> None:
        self._lake = lake
        self._source = source
        self._folder = folder
        self._ids_by_tail: dict[tuple[int, int], DigestSet] = {}

    def __call__(self, version: Version) -> DigestSet | None:
        """Returns the digests of the event ids in a tail, or None if there are no ids.

        Raises NotFound if the lake no longer has the snapshot that the tail was read from.
        """
        if not self._source.id_columns or version.snapshot == 0:
            return None
        tail = (version.snapshot, version.cut)
        if tail not in self._ids_by_tail:
            self._ids_by_tail[tail] = DigestSet(self._read_id_digests(version), self._folder)
        return self._ids_by_tail[tail]

    def keep(self, versions: set[Version]) -> None:
        """Evicts the cached ids of all versions except ``versions``."""
        live_tails = {(version.snapshot, version.cut) for version in versions}
        self._ids_by_tail = {
            tail: ids for tail, ids in self._ids_by_tail.items() if tail in live_tails
        }

    def _read_id_digests(self, version: Version) -> Iterator[list[bytes]]:
        source = self._source
        columns = [*dict.fromkeys([*source.id_columns, source.event_time, source.available_at])]
        cutoff_filter = Condition(source.available_at, "<", version.cut)
        table = LakeEvents(self._lake, source.table)
        for events in table.pieces(version.snapshot, columns, [cutoff_filter]):
            digests = id_digests(event_ids(on_time_events(events, source), source))
            yield [digest for digest in digests if digest is not None]
