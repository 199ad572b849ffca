"""Restricts the copy of a view to chosen entities."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from tondo.features.values.keys import decode_key, key_bytes

KeyParts = tuple[int, ...]
"""Indexes into an entity's key."""


@dataclass(frozen=True, slots=True)
class Selection:
    """The entities for which some parts of the key have chosen values.

    ``values`` has the encoded values for each choice of parts, so that customers can be chosen in
    a view by customer and product. ``key_length`` is the number of parts in the whole key.
    """

    key_length: int
    values: Mapping[KeyParts, frozenset[bytes]]

    def includes(self, key: bytes) -> bool:
        """Whether the entity with this encoded key is chosen."""
        return any(partial_key(key, parts) in values for parts, values in self.values.items())

    def whole_keys(self) -> list[bytes] | None:
        """Returns the chosen keys, or None if only a scan can find them."""
        keys = self.values.get(tuple(range(self.key_length)))
        return sorted(keys) if keys is not None and len(self.values) == 1 else None


def partial_key(key: bytes, parts: Sequence[int]) -> bytes | None:
    """Encodes some parts of an encoded key."""
    values = decode_key(key)
    return key_bytes([values[index] for index in parts])
