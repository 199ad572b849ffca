# compiled with mypyc
"""Converts a block of packed values to a model's float32 inputs."""

from __future__ import annotations

import math
from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le, read_i64_le, write_f32_le
from librt.vecs import vec
from mypy_extensions import i64

from tondo.features.algebra.rows import IS_FLOAT, IS_NONE, IS_OBJECT, VALUE_BYTES

_MAX_FLOAT32: Final = 3.4028234663852886e38


@final
class BlockColumn:
    """How the output with an index fills ``length`` inputs of a model. Nulls and padding are NaN.

    Attributes:
        is_count: Whether the input is the number of the list's items.
        codes: The numbers of known strings. Other strings become ``unknown``.
    """

    def __init__(
        self,
        output: i64,
        length: i64 = 1,
        is_count: bool = False,
        codes: dict[str, int] | None = None,
        unknown: float = 0.0,
    ) -> None:
        self.output: Final = output
        self.length: Final = length
        self.is_count: Final = is_count
        self.codes: Final = codes
        self.unknown: Final = unknown

    def write_object(self, value: Any, out: BytesWriter) -> i64:
        """Writes a string or a list, and returns the number of inputs that it fills."""
        if not isinstance(value, list) and not isinstance(value, tuple):
            _write(self._number(value), out)
            return 1
        if self.is_count:
            _write(float(len(value)), out)
            return 1
        for item in value:
            _write(self._number(item), out)
        return len(value)

    def _number(self, value: Any) -> float:
        if value is None:
            return math.nan
        if self.codes is None:
            number: float = value
            return number
        code = self.codes.get(value)
        return self.unknown if code is None else float(code)


def matrix_bytes(
    data: bytes, objects: list[Any], width: i64, columns: tuple[BlockColumn, ...]
) -> bytes | None:
    """Returns the inputs, row by row, or None if a list is too long. A row has ``width`` values."""
    out = BytesWriter()
    # Unlike the columns' attributes, these are read without touching an object.
    offsets = vec[i64]([column.output * VALUE_BYTES for column in columns])
    lengths = vec[i64]([column.length for column in columns])
    start: i64 = 0
    while start < len(data):
        for index in range(len(offsets)):
            offset = start + offsets[index]
            kind: i64 = data[offset] & 15
            filled: i64 = 1
            if kind == IS_FLOAT:
                _write(read_f64_le(data, offset + 1), out)
            elif kind == IS_NONE:
                filled = 0
            elif kind == IS_OBJECT:
                filled = columns[index].write_object(objects[read_i64_le(data, offset + 1)], out)
                if filled > lengths[index]:
                    return None
            else:
                _write(float(read_i64_le(data, offset + 1)), out)
            for _ in range(lengths[index] - filled):
                write_f32_le(out, math.nan)
        start += width * VALUE_BYTES
    return out.getvalue()


def _write(number: float, out: BytesWriter) -> None:
    if abs(number) > _MAX_FLOAT32:
        number = math.copysign(_MAX_FLOAT32, number)
    write_f32_le(out, number)
