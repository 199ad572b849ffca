# compiled with mypyc
"""What a cache keeps of an entity, and how it knows that the entity has not changed since."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Final, final

from mypy_extensions import mypyc_attr

from tondo.features.algebra.cells import NEVER, OpenCell
from tondo.features.algebra.rows import ALWAYS, FinishedRow
from tondo.features.algebra.storage import Storage
from tondo.features.online.served import NOWHERE, Position
from tondo.features.online.store import STORE_TIER

if TYPE_CHECKING:
    from tondo.features.algebra.compiled import Slots
    from tondo.features.online.provenance import CacheOrigin

TIER_CACHE: Final = "L1"
TIER_STORE: Final[str] = STORE_TIER
TIER_EXPIRED_CACHE: Final = "L1, past its life"
TIER_SNAPSHOT: Final = "snapshot"
_TIER_NONE: Final = "none"


@final
class Stamps:
    """A view's change stamps, valid from ``begins`` until ``ends`` (UTC µs).

    ``buckets`` has a 32-bit stamp for each of a power of two of buckets. Before the stamp
    ``first``, any key may have changed.
    """

    def __init__(self, begins: int, ends: int, first: int, buckets: bytearray) -> None:
        self.begins: Final = begins
        self.ends: Final = ends
        self.first: Final = first
        self.buckets: Final = buckets
        self._stamps: Final[Sequence[int]] = memoryview(buckets).cast("i")
        self._mask: Final = len(self._stamps) - 1

    def covers(self, stamp: int, checksum: int, now: int) -> bool:
        """Whether a key with this CRC-32 is known to be unchanged since a stamp."""
        is_known = self.begins <= now < self.ends and stamp >= self.first
        return is_known and stamp >= self._stamps[checksum & self._mask]


@final
class LatestStamps:
    """Holds a view's stamps. One thread replaces them while others read."""

    def __init__(self, stamps: Stamps) -> None:
        self.stamps = stamps


@final
@mypyc_attr(acyclic=True)
class Receipt:
    """Is cached with cells. Until ``trusted_until`` (UTC µs), they are too new to be outdated."""

    def __init__(self, view: LatestStamps, stamp: int, trusted_until: int) -> None:
        self.view: Final = view
        self.stamp: Final = stamp
        self.trusted_until: Final = trusted_until

    def is_current(self, checksum: int, now: int) -> bool:
        """Whether the cells of an entity, whose key has this CRC-32, may be served."""
        return now < self.trusted_until or self.view.stamps.covers(self.stamp, checksum, now)


@final
class Coverage:
    """What all cells of one read of a view have in common. All times are in UTC µs.

    Attributes:
        slots: The aggregations, in the order in which they are stored.
        newest: The latest available_at of any event in a head.
        floor: The exclusive lower bound on query times that the cells can serve.
        through: The watermark. The cells include every event available before it.
        is_published: Whether the view has a published version.
    """

    def __init__(
        self,
        slots: Slots,
        position: Position = NOWHERE,
        newest: int = -ALWAYS,
        floor: int = NEVER,
        through: int = NEVER,
    ) -> None:
        self.slots: Final = slots
        self.storage: Final[Storage] = slots.storage
        self.position: Final = position
        self.version: Final[int] = position.version
        self.newest: Final = newest
        self.floor: Final = floor
        self.through: Final = through
        self.is_published: Final[bool] = position is not NOWHERE


@final
@mypyc_attr(acyclic=True)  # so the garbage collector does not scan a full cache
class CachedEntity:
    """An entity's cells for one view. All times are in UTC µs.

    Attributes:
        blobs: The packed tail and heads that exist.
        origin: The shared cache that supplied the entry, if any.
        size: The estimated memory use in bytes, including the row.
        row: The values most recently computed from the cells. It is replaced, never modified.
        read_number: Orders reads by their start, since they can finish in any order.
        partials: What a request is added to: the query times for which it is valid, the partial
            aggregates, the newest event's columns, and the recent events.
        receipt: Tells whether the cells have changed. None if the store is not watched.
        checksum: The CRC-32 of the entity's key, once it is cached.
        young_events: Until when events may be younger than a lag, and the outputs they affect.
        skewed_until: The latest of those times.
    """

    def __init__(
        self,
        blobs: tuple[bytes, ...],
        coverage: Coverage,
        fetched: int = 0,
        origin: CacheOrigin | None = None,
        size: int = 0,
    ) -> None:
        self.blobs: Final = blobs
        self.coverage: Final = coverage
        self.fetched: Final = fetched
        self.origin: Final = origin
        self.size = size
        self.row: FinishedRow | None = None
        self.read_number = 0
        self.partials: Any = None
        self.expires = 0
        self.receipt: Receipt | None = None
        self.checksum = 0
        self.young_events: Sequence[tuple[int, int]] = ()
        self.skewed_until = -ALWAYS

    def cells(self) -> list[OpenCell]:
        """Opens the cells. Raises DamagedData."""
        return [OpenCell(self.coverage.storage, blob) for blob in self.blobs]

    @property
    def since(self) -> int:
        """When the cells were originally read from the store."""
        return self.fetched if self.origin is None else self.origin.fetched


@final
@mypyc_attr(acyclic=True)
class Loaded:
    """An entity, by its view's index and its key, with the tier that has provided it.

    ``entry`` is None until one has. ``outdated`` is what a shared cache returned only because the
    store is unavailable.
    """

    def __init__(
        self, view: int, key: bytes, entry: CachedEntity | None = None, tier: str = _TIER_NONE
    ) -> None:
        self.view: Final = view
        self.key: Final = key
        self.entry = entry
        self.tier = tier
        self.outdated: CachedEntity | None = None

    def tier_name(self) -> str:
        """Returns the tier that responses and metrics name."""
        if self.entry is None:
            return _TIER_NONE
        if self.entry.origin is not None and self.tier == TIER_STORE:
            tier: str = self.entry.origin.tier
            return tier
        return TIER_CACHE if self.tier == TIER_EXPIRED_CACHE else self.tier


UNAVAILABLE: Final = Loaded(0, b"")
Lookup = CachedEntity | Loaded | None
"""A row's entity in one view: a cache hit, the result of a miss, or None for a null key."""


def entry_of(lookup: Lookup) -> CachedEntity | None:
    """Returns the entry of a hit or of a miss."""
    return lookup.entry if isinstance(lookup, Loaded) else lookup


def as_loaded(lookup: Lookup) -> Loaded:
    """Returns a hit or a null key in the form of a miss."""
    return lookup if isinstance(lookup, Loaded) else Loaded(0, b"", lookup, TIER_CACHE)
