# compiled with mypyc
"""Looks up many entities in a copy's file, in all parts of their views at once."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import cache
from typing import Any, Final, final

import msgpack
import orjson

from tondo.features.errors import BadInput
from tondo.features.online.copying.changes import CopyState
from tondo.features.online.copying.selection import KeyParts, partial_key
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head
from tondo.features.online.sealing import unseal_cell
from tondo.features.values.keys import decode_key

_MAX_LOOKUPS: Final = 64
"""The cells read by one statement. A connection keeps 128 compiled statements."""


@final
class CopiedView:
    """A view's state, with the ids of its parts. Each selection is a part that has only keys."""

    def __init__(
        self, state: CopyState, layers: list[int], heads: int, selections: dict[KeyParts, int]
    ) -> None:
        self.state: Final = state
        self._layers: Final = layers
        self._heads: Final = heads
        self._selections: Final = selections
        self._version: Final = state.version
        self._positions: Final[tuple[Head, ...]] = state.positions

    def encode(self) -> bytes:
        """Returns the record that the file stores."""
        record = [self.state.data(), self._layers, self._heads, [*self._selections.items()]]
        data: bytes = orjson.dumps(record)
        return data

    @staticmethod
    def decode(record: bytes) -> CopiedView:
        """Reads a stored record."""
        state, layers, heads, selections = orjson.loads(record)
        selected = {tuple(parts): part_id for parts, part_id in selections}
        return CopiedView(CopyState.from_data(state), layers, heads, selected)

    def add_lookups(self, key: bytes, lookups: list[object]) -> None:
        """Appends a part and a key for each cell that an entity may have."""
        blob = bytearray(key)  # for bytes, sqlite3 first seeks an adapter
        for part in self._layers:
            lookups.append(part)
            lookups.append(blob)
        if len(self._positions):
            lookups += [self._heads, blob]
        for parts, part in self._selections.items():
            lookups += [part, bytearray(partial_key(key, parts) or b"")]

    def cell_count(self) -> int:
        """Returns the number of an entity's lookups."""
        return len(self._layers) + min(len(self._positions), 1) + len(self._selections)

    def to_entity(self, key: bytes, rows: list[Any], start: int, place: str) -> EntityCells:
        """Takes the results of an entity's lookups, which begin at ``start``."""
        positions, end = self._positions, start + self.cell_count()
        tail: bytes | None = None
        for index in range(start, start + len(self._layers)):
            if tail is None and (cell := rows[index][0]) is not None:
                tail = unseal_cell(key, cell, place)
        if self._selections and {*rows[end - len(self._selections) : end]} == {(None,)}:
            name, parts = self._version.view.partition("@")[0], map(repr, decode_key(key))
            raise BadInput(
                f"the features of {name} were not exported for the key {', '.join(parts)}",
                "Add it to the table of keys and export again, or use --features all.",
            )
        if len(positions) == 0:
            return EntityCells(self._version, tail)
        if (sealed_heads := rows[start + len(self._layers)][0]) is None:
            return EntityCells(self._version, tail, (None,) * len(positions), positions)
        heads, read_at = msgpack.unpackb(unseal_cell(key, sealed_heads, place), use_list=False)
        pairs = zip(read_at, positions, strict=True)
        newest = [Head(*own) if own[0] > shared.offset else shared for own, shared in pairs]
        return EntityCells(self._version, tail, heads, tuple(newest))


def read_entities(
    cursor: Any, views: Mapping[str, CopiedView | None], entities: Sequence[Any], place: str
) -> list[EntityCells]:
    """Returns the cells of each (view, key). ``place`` names the file in errors."""
    lookups: list[object] = []
    for entity in entities:
        if (view := views[entity[0]]) is not None:
            view.add_lookups(entity[1], lookups)
    rows: list[Any] = []
    for first in range(0, len(lookups), 2 * _MAX_LOOKUPS):
        batch = lookups[first : first + 2 * _MAX_LOOKUPS]
        rows.extend(cursor.execute(_select_cells(len(batch) // 2), batch))
    start, results = 0, list[EntityCells]()
    for entity in entities:
        if (view := views[entity[0]]) is None:
            results.append(EntityCells())
        else:
            results.append(view.to_entity(entity[1], rows, start, place))
            start += view.cell_count()
    return results


@cache
def _select_cells(count: int) -> str:
    """Returns one row for each (part, key), in order, because SQLite never reorders a left join."""
    lookups = ",".join(["(?, ?)"] * count)
    return (
        f"SELECT cell FROM (VALUES {lookups}) LEFT JOIN cells ON part = column1 AND key = column2"
    )
