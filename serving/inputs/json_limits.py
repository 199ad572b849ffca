"""Refuses JSON that would fill memory, before it is parsed.

A limit on bytes is not enough: ``{},`` has 3 bytes, and takes 90 when parsed.
"""

from __future__ import annotations

from itertools import accumulate

from tondo.features.errors import BadInput
from tondo.serving.errors import TooLarge

MAX_CONTAINERS, MAX_VALUES = 500_000, 2_000_000
MAX_DEPTH = 254
"""What orjson can write, and so store. The expressions in definitions can be this deep."""
_CHUNK_BYTES = 64 * 1024
_NOT_STRUCTURE = bytes(set(range(256)) - set(b'{}[],"'))


def check_json_size(body: bytes, max_values: int = MAX_VALUES) -> None:
    """Raises TooLarge if a body has too many objects and arrays, or too many values."""
    if len(body) <= 2 * MAX_CONTAINERS or _is_within(body, max_values):
        return
    if not _is_within(_structure(body), max_values):  # the first count included strings
        raise TooLarge(
            f"the body has more than {MAX_CONTAINERS:,} objects and arrays, "
            f"or more than {max_values:,} values",
            "Split it into several requests.",
        )


def check_json_depth(body: bytes) -> None:
    """Raises BadInput if a body is nested too deeply for code that walks it recursively."""
    if len(body) <= MAX_DEPTH or body.count(b"{") + body.count(b"[") <= MAX_DEPTH:
        return
    steps = (1 if byte in b"{[" else -1 for byte in _structure(body).replace(b",", b""))
    if any(depth > MAX_DEPTH for depth in accumulate(steps)):
        raise BadInput(f"the body is nested more than {MAX_DEPTH} levels deep", "Flatten the data.")


def _is_within(text: bytes, max_values: int) -> bool:
    has_few_values = len(text) < max_values or text.count(b",") < max_values
    return has_few_values and text.count(b"{") + text.count(b"[") <= MAX_CONTAINERS


def _structure(body: bytes) -> bytes:
    """Returns the brackets and commas that are outside strings."""
    marks = body.replace(b"\\\\", b"").replace(b'\\"', b"").translate(None, _NOT_STRUCTURE)
    pieces, in_string = [], 0
    for start in range(0, len(marks), _CHUNK_BYTES):
        parts = marks[start : start + _CHUNK_BYTES].split(b'"')
        pieces.append(b"".join(parts[in_string::2]))
        in_string = (in_string + len(parts) - 1) % 2
    return b"".join(pieces)
