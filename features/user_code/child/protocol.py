"""The messages between Tondo and a function's process: a JSON header, and binary buffers.

A request has ``rows`` in its header, or a column for each argument in its buffers. The reply has
the same form. A column is either one Arrow IPC buffer, or a null mask (a byte per row, or empty)
followed by:

- for numbers and times: the values, as in NumPy;
- for strings: the values joined by NUL, or else an empty buffer; then an empty buffer or else JSON;
- for lists: the lengths, and a column of the elements;
- for maps: the lengths, a column of the keys, and a column of the values.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Sequence
from typing import Any

SIZES = struct.Struct("<QQ")
TYPE_CODES = {"bool": "?", "float": "d", "int": "q", "time": "q"}
"""The ``struct`` and NumPy codes of the fixed-width types."""
OUT_OF_MEMORY_STATUS = 86
PROGRESS_BYTES = 16
"""Shared memory with the first row and the row count of the running call, as two int64."""
NO_CALL = -1
"""The first row while the function is not running."""
_ALIGNMENT = 8
_encode_json = json.JSONEncoder(separators=(",", ":"), check_circular=False).encode
_decode_json = json.JSONDecoder().raw_decode


def pack(header: dict[str, Any], buffers: Sequence[Any] = ()) -> list[Any]:
    """Returns the parts of a message without copying its buffers. Without any, it has one part."""
    if not buffers:
        text = _encode_json(header).encode()
        return [SIZES.pack(len(text), 0) + text]
    typed_views = (memoryview(buffer) for buffer in buffers)
    views = [view.cast("B") if view.nbytes else b"" for view in typed_views]
    text = _encode_json({**header, "sizes": [len(view) for view in views]}).encode()
    text += b" " * (-len(text) % _ALIGNMENT)
    parts = [part for view in views for part in (view, bytes(-len(view) % _ALIGNMENT)) if part]
    return [SIZES.pack(len(text), sum(map(len, parts))) + text, *parts]


def unpack(message: Any) -> tuple[dict[str, Any], list[memoryview]]:
    """Splits a whole message into its header and views of its buffers."""
    position = SIZES.size + SIZES.unpack_from(message)[0]
    header, _ = _decode_json(str(message[SIZES.size : position], "ascii"))
    buffers = []
    for size in header.get("sizes", ()):
        buffers.append(memoryview(message)[position : position + size])
        position += size + -size % _ALIGNMENT
    return header, buffers


def element_type(dtype: str) -> str:
    """Returns a list's element type or a map's value type."""
    return dtype[dtype.index("<") + 1 : -1].removeprefix("str,")
