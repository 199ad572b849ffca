"""Hides erased entities from online reads until the stores have been rewritten."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from hashlib import blake2b

from tondo.features.algebra.interface import ValueAndState
from tondo.features.definitions.subject import Subject
from tondo.features.online.provenance import Version
from tondo.features.online.reads.entries import CachedEntity
from tondo.features.online.served import Position
from tondo.features.values.keys import decode_key


@dataclass(frozen=True, slots=True)
class StaleView:
    """Versions of a view that must be rebuilt, because other entities' cells include erased events.

    Attributes:
        gaps: The ``key_digest`` of each entity whose cells were removed because they held a key.
        is_unreadable: Whether any entity may be wrong, because the view joins one with gaps.
        has_joined_keys: Whether a join may have stored an erased key in any cell.
        has_shared_ids: Whether an erased event had the same id as an event of another entity.
    """

    view: str
    is_outage_snapshot: bool
    versions: frozenset[Version]
    gaps: frozenset[str] = frozenset()
    is_unreadable: bool = False
    has_joined_keys: bool = False
    has_shared_ids: bool = False

    def has_gap(self, key: bytes, position: Position) -> bool:
        """Whether an entity's cells are incomplete at this position."""
        return (self.is_unreadable or key_digest(key) in self.gaps) and any(
            (each.number, each.cut) == (position.version, position.cut) for each in self.versions
        )


@dataclass(frozen=True, slots=True)
class ViewMask:
    """What to hide in a view. ``in_keys`` match its key columns, and ``in_values`` its features."""

    in_keys: tuple[Subject, ...] = ()
    in_values: tuple[Subject, ...] = ()
    stale: tuple[StaleView, ...] = ()

    def apply(self, columns: Sequence[str], key: bytes, entry: CachedEntity) -> CachedEntity | None:
        """Returns the entry, without cells if it is being erased, or None if it would be wrong."""
        row = dict(zip(columns, decode_key(key), strict=True)) if columns else {}
        if any(subject.is_in(row) for subject in self.in_keys):
            return CachedEntity((), entry.coverage, entry.fetched, entry.origin, entry.size)
        return (
            None
            if any(each.has_gap(key, entry.coverage.position) for each in self.stale)
            else entry
        )

    def reveals_key(self, names: Sequence[str], values: Sequence[ValueAndState]) -> bool:
        """Whether any feature value contains a key that is being erased."""
        if not self.in_values:
            return False
        row = {name: value[0] for name, value in zip(names, values, strict=True)}
        return any(subject.is_in(row) for subject in self.in_values)


ErasureMask = Mapping[str, ViewMask]
"""The masks of the affected views, by view id."""


def key_digest(key: bytes) -> str:
    """Hashes an encoded key, so that a list of gaps needs no cleaning in later erasures."""
    return blake2b(key, digest_size=12).hexdigest()
