"""The interface for listing a view's entities, from which copies outside the store are built."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Protocol

from tondo.features.durations import FOREVER
from tondo.features.errors import BadInput, DamagedData, Unavailable
from tondo.features.online.catalog import TailFile, VersionEntry
from tondo.features.online.change_list import CHANGE_LIST_KEYS
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.store import Cell, EntityKey, OnlineReads
from tondo.features.values.keys import key_bytes

_PROBE_KEY = key_bytes(()) or b""


class ScannableStore(OnlineReads, Protocol):
    """An online store whose versions can be listed. Scans may repeat a key.

    Scans raise BadInput if they find a key that the store keeps only as a hash.
    """

    def entry(self, version: Version) -> VersionEntry:
        """Returns a version's layers and heads. It has no layers if it was dropped."""
        ...

    def scan_layer(self, version: Version, layer: TailFile) -> Iterator[Cell]:
        """Yields the cells of one layer of a tail. Raises DamagedData if any are lost."""
        ...

    def scan_head_keys(self, version: Version) -> Iterator[bytes]:
        """Yields the key of every head cell that existed when the scan began."""
        ...

    def head_positions(self, version: Version) -> tuple[Head, ...]:
        """Returns, for each partition, a position that all of its entities have reached."""
        (cells,) = read_version(self, version, [_PROBE_KEY])
        return cells.positions


def scan_head_entities(store: ScannableStore, version: Version) -> Iterator[bytes]:
    """Yields the keys in a version's heads, without those of their change lists."""
    return (key for key in store.scan_head_keys(version) if key not in CHANGE_LIST_KEYS)


def read_undamaged(
    store: OnlineReads, entities: Sequence[EntityKey], at: int
) -> Sequence[EntityCells | None]:
    """Reads cells from a store. Damaged ones are None, so that they do not fail the batch."""
    try:
        return store.read(entities, at) if entities else ()
    except DamagedData:
        if len(entities) == 1:
            return [None]
    halves = entities[: len(entities) // 2], entities[len(entities) // 2 :]
    return [cells for half in halves for cells in read_undamaged(store, half, at)]


def read_version(store: OnlineReads, version: Version, keys: Sequence[bytes]) -> list[EntityCells]:
    """Reads entities from exactly this version. Raises Unavailable if it was replaced."""
    results = store.read([(version.view, key) for key in keys], version.cut)
    cells = [each for each in results if each is not None and each.version == version]
    if len(cells) < len(keys):
        raise version_changed_error(version)
    return cells


def probe(store: OnlineReads, view: str) -> EntityCells:
    """Returns a view's current version and head positions, with one read. Raises Unavailable."""
    (cells,) = store.read([(view, _PROBE_KEY)], FOREVER)
    if cells is None:
        raise Unavailable(f"the online store did not respond for view {view}")
    return cells


def watermark(version: Version, positions: Sequence[Head]) -> int:
    """Returns the time (UTC µs) before which a version with these heads has all events."""
    return max(min((head.through for head in positions), default=version.cut), version.cut)


def version_changed_error(version: Version) -> Unavailable:
    """Returns the error for a version that was replaced or rewritten during a scan."""
    return Unavailable(f"view {version.view} changed while it was being copied", "Try again.")


def hashed_key_error(view: str, max_bytes: int) -> BadInput:
    """Returns the error for a view whose keys cannot all be listed."""
    return BadInput(
        f"view {view} has keys of more than {max_bytes} bytes, which its store cannot list",
        "Export it with a table of keys, or let followers read from the online store.",
    )
