"""The online store interface. Each version combines a batch tail with streaming heads.

A cell contains one entity's packed partial aggregates for one view, and is opaque to the store. A
version's *tail* covers the events available before its cut, and each log partition's *head* covers
the events since. Versions are published atomically, and a head's cells are always read consistently
with its position.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass
from typing import Protocol

from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head, Version

EntityKey = tuple[str, bytes]
"""A (view id, encoded entity key) pair. The view id has the form ``name@fingerprint``."""
Cell = tuple[bytes, bytes]
"""An entity's key (``tondo.features.values.keys.key_bytes``) and its packed partial aggregates."""


STORE_TIER = "store"
"""The tier of a result that no cache had."""


@dataclass(frozen=True, slots=True)
class TailSummary:
    """Describes how a tail was built, so that the next materialization can continue from it.

    Attributes:
        entities: The number of entities with a cell.
        source_rows: The row count of the version's lake snapshot. Only an erasure changes it.
            For an external table, it is an estimate.
        recipe: A digest of everything besides the view's fingerprint that affects the cells.
            For an external table, a ``TableProgress`` follows it.
        has_erasures: Whether cells were erased. Their events may still be in the lake, because an
            erasure also removes the cells of other entities that mention its subject.
    """

    entities: int
    source_rows: int
    recipe: str
    has_erasures: bool = False


class OnlineReads(Protocol):
    """The read-only interface of an online store, also implemented by caches in front of it."""

    def versions(self, view: str) -> tuple[Version, ...]:
        """Returns a view's retained published versions, starting with the current one."""
        ...

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        """Returns the cells for each (view, key), in order, at query time ``at`` (UTC µs).

        Reads the view's current version, or the previous version if ``at`` falls between their
        cuts. A result is None if that entity is temporarily unavailable. Raises Unavailable if the
        whole read fails, and DamagedData for damaged cells.
        """
        ...


class OnlineStore(OnlineReads, Protocol):
    """Stores cells by view, version and entity. Methods raise Unavailable during an outage."""

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        """Returns the cells for every (view, key) pair. Raises rather than returning None."""
        ...

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        """Atomically writes a version's tail and returns the cell count.

        Any existing tail of the version is replaced. Readers see the tail after ``publish``.
        """
        ...

    def update_tail(self, version: Version, base: Version, cells: Iterable[Cell]) -> None:
        """Atomically writes a version's tail as the tail of ``base`` with ``cells`` upserted.

        Unchanged cells are shared rather than rewritten. ``base`` is unaffected, and can be dropped
        later. Raises Conflict if ``base`` is dropped or changed during the write.
        """
        ...

    def tail_summary(self, version: Version) -> TailSummary | None:
        """Returns the summary that a version was published with, if any.

        Raises DamagedData if the tail is known to be corrupt or incomplete.
        """
        ...

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        """Atomically upserts a partition's head cells and sets its position.

        Nothing changes if the stored offset is higher, so that a replay cannot roll a value back.
        A sharded store is atomic per shard, so two entities may be read at different positions.
        """
        ...

    def publish(self, version: Version, summary: TailSummary | None = None) -> None:
        """Sets the view's current version. The previous version is retained until dropped.

        Publishing the previous version is a rollback. Raises NotFound if the version has no tail.
        Without ``summary``, the version retains any summary that it already has.
        """
        ...

    def views(self) -> tuple[str, ...]:
        """Returns the sorted ids of all views with stored data, including unpublished views."""
        ...

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        """Permanently erases entities from a view and returns the number of deleted cells.

        Cells and keys are purged from every version, published or not, and from the leftovers of
        interrupted writes. ``remains`` describes any exceptions. Other cells, positions and
        versions are unaffected.

        If cells are deleted, every version's ``tail_summary`` reports ``has_erasures``.

        The call is idempotent and ignores unknown views. It must not run concurrently with writes
        to the view's heads. Raises Unavailable if the data cannot be removed; retry to finish the
        erasure.
        """
        ...

    def remains(self) -> tuple[str, ...]:
        """Describes any erased data that the backend still retains, and for how long."""
        ...

    def drop(self, version: Version) -> None:
        """Drops a version and its heads, if present. Raises Conflict for the current version."""
        ...


def batch_cells(
    cells: Iterable[Cell], max_bytes: int, max_cells: int = sys.maxsize
) -> Iterator[dict[bytes, bytes]]:
    """Yields cells by key in batches, ending each batch once it reaches either limit."""
    batch: dict[bytes, bytes] = {}
    size = 0
    for key, cell in cells:
        batch[key] = cell
        size += len(key) + len(cell)
        if size >= max_bytes or len(batch) >= max_cells:
            yield batch
            batch, size = {}, 0
    if batch:
        yield batch


def view_file_prefix(view: str) -> str:
    """Returns a view's file name prefix, up to the first dot. Views may share a prefix."""
    return re.sub(r"[^\w@-]", "_", view, flags=re.ASCII)[:80]
