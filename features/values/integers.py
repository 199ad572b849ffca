"""The range of the type ``int``, and the other numbers that mean an integer or a boolean."""

from __future__ import annotations

from tondo.features.errors import ValueStateError

INT_MIN, INT_MAX = -(2**63), 2**63 - 1
MAX_EXACT_INT = 2**53
"""From here on, a float64 may be a rounded integer."""


def convert_whole_number(value: object, dtype: str) -> object:
    """Returns 0 or 1 as a ``bool``, and a whole float as an ``int``, if that is the ``dtype``.

    Other values are returned as they are. Columns of files and frames follow the same rule.
    """
    if dtype == "bool" and type(value) in (int, float) and value in (0, 1):
        return bool(value)
    is_whole = type(value) is float and value.is_integer() and abs(value) < MAX_EXACT_INT
    return int(value) if dtype == "int" and is_whole else value  # type: ignore[call-overload]


def check_int64(value: int) -> int:
    """Returns the value, or raises ValueStateError if it overflows int64."""
    if INT_MIN <= value <= INT_MAX:
        return value
    raise ValueStateError("integer overflow")
