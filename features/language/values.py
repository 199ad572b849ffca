"""Validates and normalizes Python values for rows, defaults and literals."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from datetime import datetime
from typing import Any

import numpy as np

from tondo.features.durations import Duration
from tondo.features.errors import BadInput
from tondo.features.language.expressions import fits_int64, is_utf8_encodable
from tondo.features.values.dtypes import DType, element_dtype
from tondo.features.values.timestamps import to_epoch_micros


def validate_value(context: str, value: Any, dtype: DType) -> Any:
    """Validates a value against ``dtype`` and returns its internal representation.

    Timestamps are converted to µs, and ints to floats if needed. Raises BadInput for any other type
    mismatch.
    """
    if isinstance(value, (np.generic, np.ndarray)):
        value = value.tolist()
    if value is None:
        return None
    if dtype == "list<float>" and isinstance(value, list) and set(map(type, value)) == {float}:
        return value  # fast path for embeddings
    if dtype.startswith("list<") and isinstance(value, (list, tuple)):
        return [validate_value(context, item, element_dtype(dtype)) for item in value]
    if dtype.startswith("map<") and isinstance(value, Mapping):
        return {k: validate_value(context, v, element_dtype(dtype)) for k, v in value.items()}
    if dtype in _CONVERTERS and _CONVERTERS[dtype][0](value):
        return _CONVERTERS[dtype][1](value)
    raise BadInput(f"{context}: {value!r} is not of type {dtype}", f"Use a value of type {dtype}.")


def _is_int(value: Any) -> bool:
    return (type(value) is int or type(value) is Duration) and fits_int64(value)


def _is_string(value: Any) -> bool:
    return isinstance(value, str) and (value.isascii() or is_utf8_encodable(value))


def _to_micros(value: Any) -> int:
    return to_epoch_micros(value) if isinstance(value, datetime) else int(value)


_CONVERTERS: dict[DType, tuple[Callable[[Any], bool], Callable[[Any], Any]]] = {
    "bool": (lambda value: isinstance(value, bool), bool),
    "float": (lambda value: isinstance(value, float) or _is_int(value), float),
    "int": (_is_int, int),
    "str": (_is_string, str),
    "time": (lambda value: isinstance(value, datetime) or _is_int(value), _to_micros),
}
