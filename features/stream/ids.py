"""Tracks the event ids already seen in a log partition, for deduplication."""

from __future__ import annotations

import hashlib
from collections.abc import Iterator, Sequence
from dataclasses import replace

import numpy as np
import pyarrow as pa

from tondo.features.algebra.compiled import to_plain_list
from tondo.features.offline.lake import OFFSET_COLUMN
from tondo.features.stream.checkpoint import Checkpoint
from tondo.features.stream.classifier import ACCEPTED, DUPLICATE, EventBlock

IDS_SPACE = "ids"
_OFFSET_BYTES = 8
_DIGEST_BYTES = 16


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
