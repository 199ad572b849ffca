"""Converts single arguments for a function, and checks its results without ever rounding them."""

from __future__ import annotations

import reprlib
import sys
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from functools import cache, partial
from math import nan
from typing import Any

from .protocol import element_type

Converter = Callable[[Any], Any]
_EPOCH, _MICROSECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(microseconds=1)
_MIN_INT, _MAX_INT = -(2**63), 2**63 - 1
_PLAIN_TYPES = {"bool": bool, "float": float, "int": int, "str": str}
normalizations: set[str] = set()
"""The ways in which results were changed so far, which a trial reports."""


class WrongResult(Exception):
    """A function's result does not have its declared type or shape."""


@cache
def argument_converter(dtype: str) -> Converter | None:
    """Returns a function that builds a new argument from a value, or None if none is needed."""
    if dtype == "time":
        return lambda micros: None if micros is None else _EPOCH + _MICROSECOND * micros
    if "<" not in dtype:
        return None
    convert = argument_converter(element_type(dtype))
    if dtype.startswith("list"):
        return lambda items: (
            None if items is None else list(map(convert, items) if convert else items)
        )
    # Engines order a map's keys differently.
    return lambda items: (
        None
        if items is None
        else {key: convert(items[key]) if convert else items[key] for key in sorted(items)}
    )


@cache
def result_checker(dtype: str) -> Converter:
    """Returns a function that converts a result to a new plain value, or raises WrongResult."""
    if "<" in dtype:
        return partial(_check_list if dtype.startswith("list") else _check_map, element_type(dtype))
    return _SCALAR_CHECKERS[dtype]


def are_plain(values: list[Any], dtype: str) -> bool:
    """Quickly determines whether all values are valid results as they are."""
    types = set(map(type, values))
    if not types <= {_PLAIN_TYPES.get(dtype), type(None)}:
        return False
    if dtype not in ("int", "str"):
        return True
    present = list(filter(None, values)) if type(None) in types else values
    if dtype == "str":
        return _is_unicode("".join(present))
    return not present or (min(present) >= _MIN_INT and max(present) <= _MAX_INT)


def describe(value: Any) -> str:
    """Returns a short representation of a value, with its type."""
    return f"{reprlib.repr(value)} ({type(value).__name__})"


def _check_bool(value: Any) -> Any:
    return value if value is None or type(value) is bool else _check_foreign(value, "bool")


def _check_int(value: Any) -> Any:
    if type(value) is not int:
        return _check_foreign(value, "int")
    if not _MIN_INT <= value <= _MAX_INT:
        raise WrongResult("returned an integer that does not fit in 64 bits")
    return value


def _check_float(value: Any) -> Any:
    if type(value) is float:
        return value if value == value else nan
    if type(value) is not int:
        return _check_foreign(value, "float")
    if abs(value) > sys.float_info.max or float(value) != value:
        raise WrongResult("returned an integer that a float cannot hold exactly")
    return float(value)


def _check_str(value: Any) -> Any:
    if type(value) is not str:
        return _check_foreign(value, "str")
    if not (value.isascii() or _is_unicode(value)):
        raise WrongResult(f"returned {describe(value)}, which is not valid Unicode")
    return value


def _is_unicode(text: str) -> bool:
    try:
        return text.isascii() or bool(text.encode())
    except UnicodeEncodeError:  # a lone surrogate
        return False


def _check_time(value: Any) -> Any:
    if not isinstance(value, datetime) or value != value:  # pandas' NaT is a datetime
        return _check_foreign(value, "time")
    if (offset := value.utcoffset()) is None:
        raise WrongResult(f"returned the time {value.isoformat()!r} without a time zone")
    if offset:
        normalizations.add("result_zone")
    return (value - _EPOCH) // _MICROSECOND


def _check_list(item_type: str, value: Any) -> Any:
    if not isinstance(value, (list, tuple)):
        return _check_foreign(value, f"list<{item_type}>")
    items = list(value)
    return items if are_plain(items, item_type) else list(map(result_checker(item_type), items))


def _check_map(item_type: str, value: Any) -> Any:
    if not isinstance(value, Mapping) or not all(isinstance(key, str) for key in value):
        return _check_foreign(value, f"map<str,{item_type}>")
    check = result_checker(item_type)
    if (keys := sorted(value)) != list(value):
        normalizations.add("key_order")
    return {_check_str(key): check(value[key]) for key in keys}


def _check_foreign(value: Any, dtype: str) -> Any:
    """Checks a value of another type, which may wrap one of the right type."""
    if value is None:
        return None
    plain_value = _unwrap(value)
    if type(plain_value) is type(value):
        expected = dtype.replace("<", "[").replace(">", "]").replace("map[str,", "dict[str, ")
        raise WrongResult(
            f"returned {describe(value)} instead of {expected.replace('time', 'datetime')}"
        )
    return result_checker(dtype)(plain_value)


def _unwrap(value: Any) -> Any:
    """Converts enums and the values of NumPy, pandas and Arrow to built-in ones."""
    np, pd, pa = map(sys.modules.get, ("numpy", "pandas", "pyarrow"))
    if np and isinstance(value, (np.generic, np.ndarray)):
        if value.dtype.kind != "M":
            return value if value.dtype.kind == "m" else value.tolist()
        if value.ndim:
            return list(value)
        micros = int(value.astype("M8[us]").astype("int64"))
        return None if np.isnat(value) else _EPOCH + _MICROSECOND * micros
    if pd and (value is pd.NA or value is pd.NaT):
        return None
    if pa and isinstance(value, pa.Scalar):
        return value.as_py()
    if isinstance(value, str):
        return str.__str__(value)
    if isinstance(value, float):
        return float(value)
    return int(value) if isinstance(value, int) and not isinstance(value, bool) else value


_SCALAR_CHECKERS: dict[str, Converter] = {
    "bool": _check_bool,
    "float": _check_float,
    "int": _check_int,
    "str": _check_str,
    "time": _check_time,
}
