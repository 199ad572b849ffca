"""Encodes the results of a read for another process, at a fraction of pickle's cost."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import fields
from functools import lru_cache
from operator import attrgetter
from typing import Any

import msgpack

from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import CacheOrigin, Head, Version

_version_fields, _head_fields, _origin_fields = (
    attrgetter(*(field.name for field in fields(each))) for each in (Version, Head, CacheOrigin)
)
_version = lru_cache(maxsize=4_096)(Version)


def pack_cells(results: Iterable[EntityCells | None]) -> bytes:
    """Encodes results for ``unpack_cells`` of the same release."""
    packed: bytes = msgpack.packb([cells and _to_row(cells) for cells in results])
    return packed


def unpack_cells(packed: bytes) -> list[EntityCells | None]:
    """Decodes what ``pack_cells`` returned."""
    return [row and _from_row(*row) for row in msgpack.unpackb(packed, use_list=False)]


def _to_row(cells: EntityCells) -> tuple[object, ...]:
    return (
        cells.version and _version_fields(cells.version),
        cells.tail,
        cells.heads,
        [*map(_head_fields, cells.positions)],
        cells.origin and _origin_fields(cells.origin),
    )


def _from_row(version: Any, tail: Any, heads: Any, positions: Any, origin: Any) -> EntityCells:
    return EntityCells(
        version and _version(*version),
        tail,
        heads,
        _positions(positions),
        origin and CacheOrigin(*origin),
    )


@lru_cache(maxsize=1_024)
def _positions(rows: tuple[tuple[Any, ...], ...]) -> tuple[Head, ...]:
    return tuple(Head(*row) for row in rows)
