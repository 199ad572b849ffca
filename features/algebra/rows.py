# compiled with mypyc
"""Feature values packed as bytes, which a cache keeps and a request copies without objects.

A value takes nine bytes. The first holds its type, and its state in the upper half. The others hold
a little-endian number or, for strings, lists and maps, an index into a sequence of objects.
"""

from __future__ import annotations

from typing import Any, Final, final

from librt.strings import BytesWriter, read_f64_le, read_i64_le, write_f64_le, write_i64_le
from mypy_extensions import i64, mypyc_attr, u8

from tondo.features.algebra.interface import ValueAndState
from tondo.features.system.interpreter import hide_from_collector

VALUE_BYTES: Final = 9
IS_NONE: Final = 0
IS_BOOL: Final = 1
IS_INT: Final = 2
IS_FLOAT: Final = 3
IS_OBJECT: Final = 4
STATES: Final[tuple[str, ...]] = ("value", "empty", "absent", "expired", "error")
_ERROR: Final = 4
ALWAYS: Final = 1 << 61
"""Further from 1970 than any query time (µs). Unlike FOREVER, compiled code keeps it in a word."""


@final
@mypyc_attr(acyclic=True)
class FinishedRow:
    """An entity's values in one view, for the query times (µs) in [``begins``, ``ends``)."""

    def __init__(
        self, data: bytes, objects: tuple[Any, ...], begins: int, ends: int, has_error: bool
    ) -> None:
        self.data: Final = data
        self.has_error: Final = has_error
        self.objects: Final = objects
        self.begins: Final = begins
        self.ends: Final = ends

    def value(self, index: i64) -> ValueAndState:
        """Returns one value with its state."""
        return _unpack_with_state(self.data, index * VALUE_BYTES, self.objects)

    def values(self) -> list[ValueAndState]:
        """Returns all values with their states."""
        return [self.value(index) for index in range(len(self.data) // VALUE_BYTES)]


@final
class ValueWriter:
    """Packs values, and collects the query times (µs) for which all of them hold."""

    def __init__(self) -> None:
        self._buffer: Final = BytesWriter()
        self.objects: Final[list[Any]] = []
        self.begins = -ALWAYS
        self.ends = ALWAYS
        self.has_error = False

    def add(self, value: Any, state: str) -> None:
        """Appends a value."""
        buffer = self._buffer
        code: i64 = 0 if state == "value" else 1 if state == "empty" else STATES.index(state)
        self.has_error = self.has_error or code == _ERROR
        if isinstance(value, float):
            buffer.append(u8(code << 4 | IS_FLOAT))
            write_f64_le(buffer, value)
        elif value is None:
            self._write(code << 4 | IS_NONE, 0)
        elif isinstance(value, bool):
            self._write(code << 4 | IS_BOOL, 1 if value else 0)
        elif isinstance(value, int) and (value if value >= 0 else ~value).bit_length() < 64:
            self._write(code << 4 | IS_INT, value)
        else:
            self._write(code << 4 | IS_OBJECT, len(self.objects))
            self.objects.append(value)

    def add_all(self, values: list[Any], states: list[str]) -> None:
        """Appends a row's values."""
        for index, value in enumerate(values):
            self.add(value, states[index])

    def copy_from_row(self, row: FinishedRow, start: i64, stop: i64) -> None:
        """Appends consecutive values of a row."""
        if (stop - start) * VALUE_BYTES == len(row.data) and len(row.objects) == 0:
            self._buffer.write(row.data)
            self.has_error = self.has_error or row.has_error
        else:
            self.copy_range(row.data, start, stop, row.objects)

    def copy_range(self, data: bytes, start: i64, stop: i64, objects: Any) -> None:
        """Appends consecutive ones of other packed values."""
        for index in range(start, stop):
            self.copy(data, index, objects)

    def copy(self, data: bytes, index: i64, objects: Any) -> None:
        """Appends one of other packed values."""
        tag: i64 = data[index * VALUE_BYTES]
        bits = read_i64_le(data, index * VALUE_BYTES + 1)
        if tag & 15 == IS_OBJECT:
            self.objects.append(objects[bits])
            bits = len(self.objects) - 1
        if tag >> 4 == _ERROR:
            self.has_error = True
        self._write(tag, bits)

    def _write(self, tag: i64, bits: i64) -> None:
        self._buffer.append(u8(tag))
        write_i64_le(self._buffer, bits)

    def value(self, index: i64) -> ValueAndState:
        """Returns a value that was appended, with its state."""
        return _unpack_with_state(self._buffer.getvalue(), index * VALUE_BYTES, self.objects)

    def limit(self, begins: int, ends: int) -> None:
        """Records that a value holds only from ``begins`` until ``ends``."""
        self.begins, self.ends = max(self.begins, begins), min(self.ends, ends)

    def data(self) -> bytes:
        """Returns the packed values."""
        return self._buffer.getvalue()

    def row(self) -> FinishedRow:
        """Returns the values as a row."""
        return FinishedRow(self.data(), tuple(self.objects), self.begins, self.ends, self.has_error)


def hide_containers(row: FinishedRow) -> None:
    """Keeps the garbage collector from scanning the lists and maps of a row that is cached."""
    has_containers = False
    for each in row.objects:
        if isinstance(each, list) or isinstance(each, dict):  # noqa: SIM101  # faster if compiled
            hide_from_collector(each)
            has_containers = True
    if has_containers:
        hide_from_collector(row.objects)


def pack_row(values: list[ValueAndState], begins: int = -ALWAYS, ends: int = ALWAYS) -> FinishedRow:
    """Packs values with their states."""
    out = ValueWriter()
    for value, state in values:
        out.add(value, state)
    out.limit(begins, ends)
    return out.row()


def unpack_value(data: bytes, offset: i64, objects: Any) -> Any:
    """Returns the value at a byte offset."""
    kind: i64 = data[offset] & 15
    if kind == IS_FLOAT:
        return read_f64_le(data, offset + 1)
    bits = read_i64_le(data, offset + 1)
    if kind == IS_INT:
        return bits
    if kind == IS_BOOL:
        return bits != 0
    return objects[bits] if kind == IS_OBJECT else None


def _unpack_with_state(data: bytes, offset: i64, objects: Any) -> ValueAndState:
    return unpack_value(data, offset, objects), STATES[data[offset] >> 4]


def unpack_values(data: bytes, objects: list[Any]) -> list[Any]:
    """Returns all values, without their states."""
    count = len(data) // VALUE_BYTES
    return [unpack_value(data, index * VALUE_BYTES, objects) for index in range(count)]


def with_own_objects(data: bytes, objects: list[Any]) -> tuple[bytes, list[Any]]:
    """Returns a part of some packed values, with a list of only the objects that it uses."""
    out = ValueWriter()
    out.copy_range(data, 0, len(data) // VALUE_BYTES, objects)
    return out.data(), out.objects
