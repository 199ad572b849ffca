"""Scalar and list operations shared by the row and column compilers.

Arguments are never null, because the compiled forms handle nulls. A result of ``None`` is null;
ValueStateError means the state ``error``.
"""

from __future__ import annotations

import math
import re
import zlib
from array import array
from collections.abc import Callable, Sequence
from datetime import UTC, datetime, timedelta
from typing import Any

import numpy as np
import numpy.typing as npt

from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.errors import ValueStateError
from tondo.features.values.dtypes import DType

FloatArray = npt.NDArray[np.float64]
NumericSequence = Sequence[Any] | npt.NDArray[Any]
"""A Python list (from rows) or a NumPy array (from columns)."""
INT_MIN, INT_MAX = -(2**63), 2**63 - 1
EARTH_RADIUS_KM = 6371.0088
_INTEGER_PATTERN = re.compile(r"[+-]?[0-9]{1,4000}")
_NUMBER_PATTERN = re.compile(
    r"(?i)[+-]?([0-9]+\.?[0-9]*(e[+-]?[0-9]+)?|\.[0-9]+(e[+-]?[0-9]+)?|inf|nan)"
)
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


def dot(a: NumericSequence, b: NumericSequence) -> float | None:
    """Returns the dot product, or None if an element is null or the lengths differ."""
    pair = _to_vector_pair(a, b)
    return None if pair is None else _dot(*pair)


def cosine(a: NumericSequence, b: NumericSequence) -> float | None:
    """Returns the cosine similarity, or None for nulls, zero vectors or unequal lengths."""
    pair = _to_vector_pair(a, b)
    if pair is None:
        return None
    x, y = map(_rescale, pair)
    squared_norm_product = _dot(x, x) * _dot(y, y)
    return (
        clip(_dot(x, y) / math.sqrt(squared_norm_product), -1.0, 1.0)
        if squared_norm_product
        else None
    )


def _to_vector_pair(a: NumericSequence, b: NumericSequence) -> tuple[FloatArray, FloatArray] | None:
    try:
        return (_to_float_array(a), _to_float_array(b)) if len(a) == len(b) else None
    except TypeError:  # one of the numbers is null
        return None


def _to_float_array(values: NumericSequence) -> FloatArray:
    return np.asarray(values if isinstance(values, np.ndarray) else array("d", values), np.float64)


def _dot(x: FloatArray, y: FloatArray) -> float:
    # NumPy sums in a fixed order, so results are reproducible. BLAS's order depends on the CPU.
    with np.errstate(all="ignore"):
        return float(np.add.reduce(x * y))


def _rescale(values: FloatArray) -> FloatArray:
    """Scales the values by a power of two, so that their squares neither overflow nor underflow."""
    max_magnitude = float(np.abs(values).max(initial=0.0))
    return np.ldexp(values, -math.frexp(max_magnitude)[1])


def check_int64(value: int) -> int:
    """Returns the value, or raises ValueStateError if it overflows int64."""
    if INT_MIN <= value <= INT_MAX:
        return value
    raise ValueStateError("integer overflow")


def floor(value: float) -> float:
    """Rounds down and returns a float. NaN and infinities are unchanged."""
    return math.copysign(math.floor(value), value) if math.isfinite(value) else value


def ceil(value: float) -> float:
    """Rounds up and returns a float. NaN and infinities are unchanged."""
    return math.copysign(math.ceil(value), value) if math.isfinite(value) else value


def seconds_between(a: int, b: int) -> float:
    """Returns ``a - b`` in seconds, given two timestamps in microseconds."""
    return check_int64(a - b) / 1e6


def log(value: float) -> float | None:
    """Returns the natural logarithm, or None for zero and negative values."""
    if math.isnan(value):
        return value
    return math.log(value) if value > 0 else None


def sqrt(value: float) -> float | None:
    """Returns the square root, or None for negative values."""
    if math.isnan(value):
        return value
    return math.sqrt(value) if value >= 0 else None


def geo_distance(lat1: float, lon1: float, lat2: float, lon2: float) -> float:
    """Great-circle distance in km (haversine); NaN for coordinates that are not finite."""
    if not all(map(math.isfinite, (lat1, lon1, lat2, lon2))):
        return math.nan
    phi1, phi2 = math.radians(lat1), math.radians(lat2)
    half_dphi, half_dlambda = (phi2 - phi1) / 2, math.radians(lon2 - lon1) / 2
    a = math.sin(half_dphi) ** 2 + math.cos(phi1) * math.cos(phi2) * math.sin(half_dlambda) ** 2
    return 2 * EARTH_RADIUS_KM * math.asin(min(1.0, math.sqrt(a)))


def civil_from_days(days: Any) -> tuple[Any, Any, Any]:
    """Converts days since 1970 (int or array) to year, month, day (Hinnant's civil_from_days)."""
    shifted_days = days + 719_468
    day_of_era = shifted_days % 146_097
    year_of_era = (
        day_of_era - day_of_era // 1460 + day_of_era // 36_524 - day_of_era // 146_096
    ) // 365
    day_of_year = day_of_era - (365 * year_of_era + year_of_era // 4 - year_of_era // 100)
    shifted_month = (5 * day_of_year + 2) // 153
    month, day = (shifted_month + 2) % 12 + 1, day_of_year - (153 * shifted_month + 2) // 5 + 1
    return year_of_era + shifted_days // 146_097 * 400 + (month <= 2), month, day


TIME_PARTS: dict[str, Callable[[Any], Any]] = {
    "day": lambda t: civil_from_days(t // DAY)[2],
    "hour": lambda t: t // HOUR % 24,
    "minute": lambda t: t // MINUTE % 60,
    "month": lambda t: civil_from_days(t // DAY)[1],
    "second": lambda t: t // SECOND % 60,
    "weekday": lambda t: (t // DAY + 3) % 7,
    "year": lambda t: civil_from_days(t // DAY)[0],
}
"""Functions that extract calendar parts from a time in µs, or from an array of times."""


def clip(value: Any, low: Any, high: Any) -> Any:
    """Clamps a value to ``[low, high]``. NaN is unchanged."""
    if value < low:
        return low
    return high if value > high else value


def is_in(value: Any, *constants: Any) -> bool:
    """Whether the value equals one of the constants."""
    return any(value == constant for constant in constants)


def hash_bucket(value: str | int, buckets: int) -> int:
    """Returns the CRC-32 of the value's UTF-8 string form, modulo ``buckets``."""
    return zlib.crc32(str(value).encode()) % buckets


def _parse_bool(value: str) -> bool:
    if value in ("true", "false"):
        return value == "true"
    raise ValueStateError(f"{value!r} is not true or false")


def _parse_int(value: str) -> int:
    if not _INTEGER_PATTERN.fullmatch(value):
        raise ValueStateError(f"{value!r} is not a whole number")
    return check_int64(int(value))


def _parse_float(value: str) -> float:
    if not _NUMBER_PATTERN.fullmatch(value):
        raise ValueStateError(f"{value!r} is not a number")
    return float(value)


def _parse_time(value: str) -> int:
    try:
        timestamp = datetime.fromisoformat(value)
    except ValueError:
        raise ValueStateError(f"{value!r} is not an ISO 8601 time") from None
    if timestamp.tzinfo is None:
        raise ValueStateError(f"{value!r} has no time zone")
    return (timestamp - _EPOCH) // timedelta(microseconds=1)


def _float_to_int(value: float) -> int:
    if not math.isfinite(value) or value != math.floor(value):
        raise ValueStateError(f"{value!r} is not a whole number")
    return check_int64(int(value))


def _int_to_bool(value: int) -> bool:
    if value in (0, 1):
        return value == 1
    raise ValueStateError(f"{value} is neither 0 nor 1")


def _format_time(value: int) -> str:
    try:
        return (_EPOCH + timedelta(microseconds=value)).isoformat().replace("+00:00", "Z")
    except OverflowError:
        raise ValueStateError("the time is outside the years 1 to 9999") from None


CASTS: dict[tuple[DType, DType], Callable[[Any], Any]] = {
    ("bool", "float"): float,
    ("bool", "int"): int,
    ("bool", "str"): lambda value: "true" if value else "false",
    ("float", "int"): _float_to_int,
    ("float", "str"): repr,
    ("int", "bool"): _int_to_bool,
    ("int", "float"): float,
    ("int", "str"): str,
    ("int", "time"): int,
    ("str", "bool"): _parse_bool,
    ("str", "float"): _parse_float,
    ("str", "int"): _parse_int,
    ("str", "time"): _parse_time,
    ("time", "int"): int,
    ("time", "str"): _format_time,
}
