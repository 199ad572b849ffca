"""The packed features of many rows, which the matrix, the metrics and the log read whole."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, overload

import numpy as np
from numpy.typing import NDArray

from tondo.features.algebra.rows import STATES, unpack_values, with_own_objects
from tondo.features.online.block_matrix import BlockColumn, matrix_bytes
from tondo.features.online.served import Position, Served

PACKED_VALUE = np.dtype([("tag", "u1"), ("bits", "<i8")])
_PACKED_BYTES = PACKED_VALUE.itemsize
_VALUE_TAGS = bytes(range(16))
_STATE_OF_TAG = [state for state in STATES for _ in _VALUE_TAGS]

Tiers = dict[str, tuple[str, int]]


@dataclass(slots=True, eq=False)
class ServedBlock(Sequence[Served]):
    """The features served for rows as of ``at`` (UTC µs), with no errors or substitutes.

    Attributes:
        positions: For each row, the position of each of the ``roles``, or None for a null key.
        tiers: Returns the tiers of the row with a number, which is ``first`` for the first row.
    """

    data: bytes
    objects: list[Any]
    positions: list[tuple[Position | None, ...]]
    roles: tuple[str, ...]
    width: int
    at: int
    tiers: Callable[[int], Tiers]
    first: int = 0

    def __len__(self) -> int:
        return len(self.positions)

    @overload
    def __getitem__(self, rows: int) -> Served: ...

    @overload
    def __getitem__(self, rows: slice) -> ServedBlock: ...

    def __getitem__(self, rows: int | slice) -> Served | ServedBlock:
        numbers, stride = range(len(self.positions))[rows], self.width * _PACKED_BYTES
        if isinstance(numbers, int):
            return self._build_row(numbers, self.data[numbers * stride : (numbers + 1) * stride])
        assert numbers.step == 1, "a block has consecutive rows"
        if len(numbers) == len(self.positions):
            return self
        start, stop = numbers.start, numbers.stop
        data, objects = with_own_objects(self.data[start * stride : stop * stride], self.objects)
        layout = self.roles, self.width, self.at, self.tiers, self.first + start
        return ServedBlock(data, objects, self.positions[start:stop], *layout)

    def values(self) -> list[list[Any]]:
        """Returns the values of each row."""
        values, width = unpack_values(self.data, self.objects), self.width
        if len(values) == width > 0:
            return [values]
        return [values[row * width : (row + 1) * width] for row in range(len(self.positions))]

    def matrix(self, columns: tuple[BlockColumn, ...], inputs: int) -> NDArray[np.float32] | None:
        """Returns a model's input with this many numbers per row, or None if a list is too long."""
        data = matrix_bytes(self.data, self.objects, self.width, columns)
        shape = len(self.positions), inputs
        return None if data is None else np.ndarray(shape, np.float32, bytearray(data))

    def states(self) -> list[list[str]]:
        """Returns the states of all values, in any order, as lists of equal states."""
        tags = self.data[::_PACKED_BYTES]
        others = tags.translate(None, _VALUE_TAGS)
        groups = [["value"] * (len(tags) - len(others))]
        for tag in {*others}:
            groups.append([_STATE_OF_TAG[tag]] * others.count(tag))
        return groups

    def _build_row(self, number: int, data: bytes) -> Served:
        positions = zip(self.roles, self.positions[number], strict=True)
        return Served(
            unpack_values(data, self.objects),
            [_STATE_OF_TAG[tag] for tag in data[::_PACKED_BYTES]],
            ["none"] * self.width,
            {role: position for role, position in positions if position is not None},
            self.at,
            self.tiers(self.first + number),
            is_plain=True,
        )
