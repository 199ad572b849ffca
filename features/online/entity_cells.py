# compiled with mypyc
"""What an online store returns for an entity. A request creates one for each of its misses."""

from __future__ import annotations

from typing import TYPE_CHECKING, final

from mypy_extensions import mypyc_attr

if TYPE_CHECKING:
    from tondo.features.online.provenance import CacheOrigin, Head, Version


@final
@mypyc_attr(acyclic=True, serializable=True)
class EntityCells:
    """An entity's stored cells in one view; ``heads`` and ``positions`` are by partition.

    ``version`` is None if the view was never published. An absent cell is None. A result from a
    shared cache has an ``origin``, which comparisons ignore.
    """

    def __init__(
        self,
        version: Version | None = None,
        tail: bytes | None = None,
        heads: tuple[bytes | None, ...] = (),
        positions: tuple[Head, ...] = (),
        origin: CacheOrigin | None = None,
    ) -> None:
        self.version = version
        self.tail = tail
        self.heads = heads
        self.positions = positions
        self.origin = origin

    def __eq__(self, other: object) -> bool:
        return isinstance(other, EntityCells) and self._contents() == other._contents()

    def __repr__(self) -> str:
        return f"EntityCells{self._contents()!r}"

    def _contents(self) -> tuple[object, ...]:
        return self.version, self.tail, self.heads, self.positions
