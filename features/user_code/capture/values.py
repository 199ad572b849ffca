"""Writes constants as Python expressions that recreate them exactly."""

from __future__ import annotations

import logging
import math
import re
import sys
from collections import Counter, OrderedDict, defaultdict, deque
from collections.abc import Callable
from datetime import date, datetime, time, timedelta, timezone
from decimal import Decimal
from enum import Enum
from fractions import Fraction
from functools import partial
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from types import MappingProxyType, SimpleNamespace
from typing import Any
from uuid import UUID
from zoneinfo import ZoneInfo

import numpy as np

LOAD_HINT = (
    "Create it in a function that you pass as load=, and list the files that it needs in files=."
)
_LITERAL_TYPES = (type(None), bool, int, str, bytes)
_TEXT_TYPES = (
    Decimal,
    Fraction,
    UUID,
    ZoneInfo,
    IPv4Address,
    IPv4Network,
    IPv6Address,
    IPv6Network,
)
_ARGUMENTS: dict[type, Callable[[Any], tuple[Any, ...]]] = {
    **dict.fromkeys(_TEXT_TYPES, lambda value: (str(value),)),
    **dict.fromkeys((Counter, OrderedDict), lambda value: (dict(value),)),
    bytearray: lambda value: (bytes(value),),
    complex: lambda value: (value.real, value.imag),
    date: lambda value: value.timetuple()[:3],
    defaultdict: lambda value: (value.default_factory, dict(value)),
    deque: lambda value: (list(value), value.maxlen),
    frozenset: lambda value: (set(value),),
    range: lambda value: (value.start, value.stop, value.step),
    slice: lambda value: (value.start, value.stop, value.step),
    timedelta: lambda value: (value.days, value.seconds, value.microseconds),
    timezone: lambda value: value.__getinitargs__(),
}
"""The constructor arguments that recreate a value of each type."""


class ValueWriter:
    """Formats values. ``reference`` returns a name for anything that is not plain data."""

    def __init__(self, reference: Callable[[Any], str]) -> None:
        self._reference = reference

    def write(self, value: Any) -> str:
        """Returns an expression for any value that can be captured."""
        if is_nan(value):  # lists and dicts find a NaN only by its identity
            return self._reference(value)
        return self.write_data(value) or self._reference(value)

    def write_data(self, value: Any) -> str | None:
        """Returns an expression for plain data, or None for other values."""
        kind = type(value)
        if kind in _LITERAL_TYPES:
            return repr(value)
        if value is np.nan or value is math.nan:
            return f"{self.write(np if value is np.nan else math)}.nan"
        if kind is float:
            return repr(value) if math.isfinite(value) else self._call(float, repr(value))
        if kind is list:
            return f"[{', '.join(map(self.write, value))}]"
        if kind is tuple:
            return f"({''.join(f'{self.write(item)}, ' for item in value)})"
        if kind is set:  # sorted, because the order of strings differs between processes
            items = ", ".join(map(self.write, sorted(value, key=_sort_key)))
            return f"{{{items}}}" if value else self._call(set)
        if kind in (dict, MappingProxyType):
            pairs = (f"{self.write(key)}: {self.write(item)}" for key, item in value.items())
            return f"{{{', '.join(pairs)}}}"
        if kind in _ARGUMENTS:
            return self._call(kind, *_ARGUMENTS[kind](value))
        return self._write_object(value)

    def _write_object(self, value: Any) -> str | None:
        kind = type(value)
        if kind in (datetime, time):
            day = value.timetuple()[:3] if kind is datetime else ()
            clock = value.hour, value.minute, value.second, value.microsecond
            return self._call(kind, *day, *clock, value.tzinfo, fold=value.fold)
        if kind is re.Pattern:
            return f"{self.write(re)}.compile({value.pattern!r}, {int(value.flags)})"
        if kind is partial:
            return self._call(partial, value.func, *value.args, **value.keywords)
        if kind is SimpleNamespace:
            return self._call(kind, **vars(value))
        if isinstance(value, logging.Logger):  # its name depends on how the file was imported
            return self._call(logging.getLogger, "user_code")
        if isinstance(value, Enum):
            return self._call(kind, value.value)
        if isinstance(value, tuple) and hasattr(kind, "_make"):
            return f"{self.write(kind)}._make({self.write(tuple(value))})"
        if (kind is np.ndarray or isinstance(value, np.generic)) and value.dtype.kind != "V":
            items = value.ravel().tolist()
            if value.dtype.kind == "f":  # one variable for all NaNs
                items = [np.nan if is_nan(item) else item for item in items]
            array = self._call(np.array, items, value.dtype.str)
            return f"{array}.reshape({value.shape})" if kind is np.ndarray else f"{array}[0]"
        return self._write_pandas_time(value)

    def _write_pandas_time(self, value: Any) -> str | None:
        pd = sys.modules.get("pandas")
        if pd is None or type(value) not in (pd.Timestamp, pd.Timedelta, type(pd.NaT)):
            return None
        if value is pd.NaT:
            return f"{self.write(pd)}.NaT"
        # NumPy's form keeps the unit and the nanoseconds, and is in UTC.
        text = f"{self.write(pd)}.{type(value).__name__}({self.write(value.asm8)})"
        if (zone := getattr(value, "tzinfo", None)) is None:
            return text
        zone = getattr(zone, "zone", None) or zone  # the name of a pytz zone
        return f"{text}.tz_localize('UTC').tz_convert({self.write(zone)})"

    def _call(self, function: Any, /, *args: Any, **options: Any) -> str:
        keywords = (f"{name}={self.write(value)}" for name, value in options.items())
        return f"{self._reference(function)}({', '.join([*map(self.write, args), *keywords])})"


def is_nan(value: Any) -> bool:
    """Whether a value is a plain float that is not a number."""
    return type(value) is float and math.isnan(value)


def _sort_key(value: Any) -> str:
    if isinstance(value, frozenset):
        return repr(sorted(map(_sort_key, value)))
    return repr([*map(_sort_key, value)]) if isinstance(value, tuple) else repr(value)
