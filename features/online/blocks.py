# compiled with mypyc
"""The packed features of many rows, which the matrix, the metrics and the log read whole."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Any, Final, Protocol, final, overload

import numpy as np
from numpy.typing import NDArray

from tondo.features.algebra.rows import (
    STATES,
    VALUE_BYTES,
    ValueWriter,
    unpack_values,
    with_own_objects,
)
from tondo.features.online.block_matrix import BlockColumn, matrix_bytes
from tondo.features.online.served import Served

PACKED_VALUE = np.dtype([("tag", "u1"), ("bits", "<i8")])
_VALUE_TAGS: Final = bytes(range(16))
_STATE_OF_TAG: Final = [state for state in STATES for _ in _VALUE_TAGS]
_NO_PATCHES: Final[Mapping[int, Served]] = {}
_ARRAY: Final[Any] = np.ndarray
_FLOAT32: Final[Any] = np.dtype(np.float32)

Tiers = dict[str, tuple[str, int]]


@final
class ServedBlock:
    """The features served for rows as of ``at`` (UTC µs).

    Attributes:
        positions: For each row, the position of each of the ``roles``, or None for a null key.
        tiers: Returns the tiers of the row with a number, which is ``first`` for the first row.
        patches: The rows that have an error, a substitute or another time, by their number.
            ``data`` has their values too.
    """

    def __init__(
        self,
        data: bytes,
        objects: list[Any],
        positions: list[Any],
        roles: tuple[str, ...],
        width: int,
        at: int,
        tiers: Callable[[int], Tiers],
        first: int = 0,
        patches: Mapping[int, Served] = _NO_PATCHES,
    ) -> None:
        self.data: Final = data
        self.objects: Final = objects
        self.positions: Final = positions
        self.roles: Final = roles
        self.width: Final = width
        self.at: Final = at
        self.tiers: Final = tiers
        self.first: Final = first
        self.patches: Final = patches

    @classmethod
    def from_rows(cls, rows: Sequence[Served]) -> ServedBlock:
        """Packs rows that were not read from a store."""
        width = len(rows[0].values) if rows else 0
        return cls(b"", [], [()] * len(rows), (), width, 0, lambda _: {}).patch(
            dict(enumerate(rows))
        )

    @classmethod
    def concatenate(cls, blocks: Sequence[ServedBlock]) -> ServedBlock:
        """Joins the blocks that one reader has returned for the same query time."""
        if len(blocks) == 1:
            return blocks[0]
        out, starts = ValueWriter(), [0, *accumulate(map(len, blocks))]
        positions, patches = list[Any](), dict[int, Served]()
        for start, block in zip(starts, blocks, strict=False):
            out.copy_range(block.data, 0, len(block) * block.width, block.objects)
            positions += block.positions
            patches |= {start + number: row for number, row in block.patches.items()}

        def tiers(number: int) -> Tiers:
            index = bisect_right(starts, number) - 1
            return blocks[index].tiers(blocks[index].first + number - starts[index])

        layout = blocks[0].roles, blocks[0].width, blocks[0].at
        return cls(out.data(), out.objects, positions, *layout, tiers, patches=patches)

    def __len__(self) -> int:
        return len(self.positions)

    def __iter__(self) -> Iterator[Served]:
        return iter([self.row(number) for number in range(len(self))])

    @overload
    def __getitem__(self, rows: int) -> Served: ...

    @overload
    def __getitem__(self, rows: slice) -> ServedBlock: ...

    def __getitem__(self, rows: int | slice) -> Served | ServedBlock:
        numbers, stride = range(len(self.positions))[rows], self.width * VALUE_BYTES
        if isinstance(numbers, int):
            return self.row(numbers)
        assert numbers.step == 1, "a block has consecutive rows"
        if len(numbers) == len(self.positions):
            return self
        start, stop, patches = numbers.start, numbers.stop, self.patches
        data, objects = with_own_objects(self.data[start * stride : stop * stride], self.objects)
        layout = self.roles, self.width, self.at, self.tiers, self.first + start
        patches = {n - start: patches[n] for n in numbers if n in patches} if patches else patches
        return ServedBlock(data, objects, self.positions[start:stop], *layout, patches)

    def patch(self, rows: Mapping[int, Served]) -> ServedBlock:
        """Returns a block in which these rows replace those with the same numbers."""
        if not rows:
            return self
        out, start, width = ValueWriter(), 0, self.width
        for number in sorted(rows):
            out.copy_range(self.data, start * width, number * width, self.objects)
            out.add_all(rows[number].values, rows[number].states)
            start = number + 1
        out.copy_range(self.data, start * width, len(self) * width, self.objects)
        layout = self.positions, self.roles, width, self.at, self.tiers, self.first
        return ServedBlock(out.data(), out.objects, *layout, {**self.patches, **rows})

    def values(self) -> list[list[Any]]:
        """Returns the values of each row."""
        values, width = unpack_values(self.data, self.objects), self.width
        if len(values) == width > 0:
            return [values]
        return [values[row * width : (row + 1) * width] for row in range(len(self.positions))]

    def matrix(self, columns: tuple[BlockColumn, ...], inputs: int) -> NDArray[np.float32] | None:
        """Returns a model's input with this many numbers per row, or None if a list is too long."""
        data = matrix_bytes(self.data, self.objects, self.width, columns)
        if data is None:
            return None
        matrix: NDArray[np.float32] = _ARRAY((len(self), inputs), _FLOAT32, bytearray(data))
        return matrix

    def states(self) -> list[list[str]]:
        """Returns the states of all values, in any order, as lists of equal states."""
        tags = self.data[::VALUE_BYTES]
        others = tags.translate(None, _VALUE_TAGS)
        groups = [["value"] * (len(tags) - len(others))]
        for tag in {*others}:
            groups.append([_STATE_OF_TAG[tag]] * others.count(tag))
        return groups

    def row(self, number: int) -> Served:
        """Returns one row. Unless it is patched, the caller may change it."""
        if number in self.patches:
            return self.patches[number]
        stride = self.width * VALUE_BYTES
        data = self.data[number * stride : (number + 1) * stride]
        positions = zip(self.roles, self.positions[number], strict=True)
        return Served(
            unpack_values(data, self.objects),
            [_STATE_OF_TAG[tag] for tag in data[::VALUE_BYTES]],
            ["none"] * self.width,
            {role: position for role, position in positions if position is not None},
            self.at,
            self.tiers(self.first + number),
        )


NO_ROWS = ServedBlock.from_rows([])


class BlockReader(Protocol):
    """Reads the features of many rows at once. Times are in UTC µs."""

    def read(self, rows: Sequence[dict[str, Any]], q: Sequence[int]) -> ServedBlock:
        """Returns each row's features as of its time in ``q``."""
        ...

    def read_ready(self, rows: list[Any], query_time: int) -> ServedBlock | Collection[int]:
        """Returns the rows' features, or the numbers of those that need ``read``. Never waits."""
        ...
