"""The interface of online stores: versions with a tail from batch and a head from the stream.

A cell has the packed partial aggregates of one entity in one view; stores do not decode it. The
*tail* of a version has every event that was available before its cut. The *head* of each log
partition has what became available since. Readers see a whole version or none, and a head's cells
and position as of the same moment. The functions at the end are rules that all stores share.
"""

from __future__ import annotations

import re
import sys
from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Protocol

EntityKey = tuple[str, bytes]
"""A view as ``name@fingerprint``, and the key of an entity in it."""
Cell = tuple[bytes, bytes]
"""An entity's key (``tondo.features.values.keys.key_bytes``) and its packed partial aggregates."""


@dataclass(frozen=True, slots=True)
class Version:
    """One materialization of a view.

    ``view`` is ``name@fingerprint``, ``number`` counts from 1, ``cut`` is UTC µs, ``partitions`` is
    the number of log partitions that feed its head (0: no stream), ``snapshot`` the lake snapshot
    that its tail was read from (0: an empty table).
    """

    view: str
    number: int
    cut: int
    partitions: int = 0
    snapshot: int = 0


@dataclass(frozen=True, slots=True)
class Head:
    """The position of one partition's head.

    ``offset``: the head has the log's events before it. ``newest``: the greatest available_at among
    them, UTC µs. ``through``: the head has everything that was available before it, UTC µs.
    """

    offset: int = 0
    newest: int | None = None
    through: int = 0


@dataclass(frozen=True, slots=True)
class Origin:
    """The cache tier that a result came from, and the time when the store returned it.

    No cache retains the result after ``until``. Times are UTC µs.
    """

    tier: str
    fetched: int
    until: int


@dataclass(slots=True)  # creating frozen ones takes three times as long, and requests create many
class EntityCells:
    """An entity's stored cells in one view; ``heads`` and ``positions`` are by partition.

    ``version`` is None if the view was never published. An absent cell is None. A result from a
    shared cache has an ``origin``, which comparisons ignore.
    """

    version: Version | None = None
    tail: bytes | None = None
    heads: tuple[bytes | None, ...] = ()
    positions: tuple[Head, ...] = ()
    origin: Origin | None = field(default=None, compare=False)


class OnlineReads(Protocol):
    """The read-only interface of an online store, also implemented by caches in front of it."""

    def versions(self, view: str) -> tuple[Version, ...]:
        """The published versions of a view that are still kept, the current one first."""
        ...

    def read(self, entities: Sequence[EntityKey], at: int) -> Sequence[EntityCells | None]:
        """Returns the cells for each (view, key), in order, at query time ``at`` (UTC µs).

        Reads the view's current version, or the previous version if ``at`` falls between their
        cuts. A result is None if that entity is temporarily unavailable. Raises Unavailable if the
        whole read fails, and DamagedData for damaged cells.
        """
        ...


class OnlineStore(OnlineReads, Protocol):
    """Cells by view, version and entity. Every method raises Unavailable if the store is down."""

    def read(self, entities: Sequence[EntityKey], at: int) -> list[EntityCells]:
        """Returns the cells for every (view, key), or raises; no result is ever None."""
        ...

    def write_tail(self, version: Version, cells: Iterable[Cell]) -> int:
        """Stores the complete tail of a version and returns its number of cells.

        The tail is stored as a whole or not at all. Writing it again replaces it. Readers see it
        after ``publish``.
        """
        ...

    def write_head(
        self, version: Version, partition: int, cells: Iterable[Cell], head: Head
    ) -> None:
        """Replaces cells of a partition's head and its position, in one step.

        Nothing changes if the stored offset is higher, so that a replay cannot roll a value back.
        """
        ...

    def publish(self, version: Version) -> None:
        """Makes a version the current one of its view; the previous one stays until it is dropped.

        Publishing the previous version is a rollback. Raises NotFound if the version has no tail.
        """
        ...

    def views(self) -> tuple[str, ...]:
        """All views with stored data, published or not, sorted."""
        ...

    def erase(self, view: str, keys: Collection[bytes]) -> int:
        """Removes entities from a view and returns the number of removed cells.

        This covers the tail and the heads of every stored version, published or not. Other cells,
        positions and versions do not change. Afterwards neither the cells nor the keys are stored
        anywhere, not even in leftovers of interrupted writes, except as ``remains`` says. Repeating
        the call does nothing, and neither does an unknown view. The view's heads must not be
        written meanwhile. Raises Unavailable if the storage fails or cannot remove the data; then
        the same call finishes the work.
        """
        ...

    def remains(self) -> tuple[str, ...]:
        """Describes any erased data that the backend still retains, and for how long."""
        ...

    def drop(self, version: Version) -> None:
        """Removes a version and its heads, if it exists. Raises Conflict for the current one."""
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


def file_label(view: str) -> str:
    """Returns a view's file name prefix, up to the first dot. Views may share a prefix."""
    return re.sub(r"[^\w@-]", "_", view, flags=re.ASCII)[:80]
