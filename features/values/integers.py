"""The range of the type ``int``."""

from __future__ import annotations

from tondo.features.errors import ValueStateError

INT_MIN, INT_MAX = -(2**63), 2**63 - 1


def check_int64(value: int) -> int:
    """Returns the value, or raises ValueStateError if it overflows int64."""
    if INT_MIN <= value <= INT_MAX:
        return value
    raise ValueStateError("integer overflow")
