"""Converts NumPy, pandas and Arrow scalars to built-in Python types, and classifies them."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import date, datetime, time, timedelta
from decimal import Decimal
from typing import Any
from uuid import UUID

import numpy as np
import pyarrow as pa

PLAIN_TYPES = frozenset({type(None), bool, bytes, float, int, str})
"""The types whose values need no conversion."""
_MISSING_VALUE_TYPE_NAMES = frozenset({"MaskedConstant", "NAType", "NaTType"})
_KINDS_BY_TYPE: tuple[tuple[Any, str], ...] = (
    (bool, "bool"),  # before int, which it derives from
    (int, "int"),
    (float, "float"),
    (str, "text"),
    (Decimal, "decimal"),
    (date, "date"),
    (time, "time of day"),
    (timedelta, "duration"),
    (UUID, "uuid"),
    (bytes | bytearray, "bytes"),
    (list, "list"),
    (dict, "dict"),
)


def is_library_instance(library: str, value: Any, *class_names: str) -> bool:
    """Like ``isinstance``, but matches by class name to avoid importing the library."""
    return any(
        base.__name__ in class_names and base.__module__.partition(".")[0] == library
        for base in type(value).__mro__
    )


def python_value(value: Any) -> Any:
    """Recursively converts a value to built-in Python types. NA and NaT become None."""
    if type(value) in PLAIN_TYPES:
        return value
    if type(value).__name__ in _MISSING_VALUE_TYPE_NAMES:
        return None
    if isinstance(value, np.datetime64 | np.timedelta64):
        # In nanoseconds, item() would return a bare number.
        return value.astype(f"{type(value).__name__}[us]").item()
    if isinstance(value, np.generic):
        return value.item()
    if isinstance(value, pa.Scalar):
        return value.as_py()
    if isinstance(value, np.ndarray) and not value.ndim:
        return python_value(value[()])
    if isinstance(value, np.ndarray | list | tuple | set | frozenset):
        return [python_value(item) for item in value]
    if isinstance(value, Mapping):
        return {key: python_value(item) for key, item in value.items()}
    return None if isinstance(value, Decimal) and value.is_nan() else value


def is_nan(value: Any) -> bool:
    """Whether the value is the float NaN, which pandas uses for missing values of any type."""
    return isinstance(value, float) and value != value


def classify_value(value: Any) -> str:
    """Classifies a value as ``int``, ``local time`` and so on, defaulting to ``object``."""
    if isinstance(value, datetime):
        return "local time" if value.utcoffset() is None else "time"
    return next((kind for classes, kind in _KINDS_BY_TYPE if isinstance(value, classes)), "object")


def value_to_string(value: Any) -> str | None:
    """Converts a value to a valid string, using ISO 8601 for dates. Preserves None."""
    if value is None:
        return None
    text = value.isoformat() if isinstance(value, date) else str(value)
    return text.encode(errors="backslashreplace").decode()
