"""The oracle's own, naive definitions of expression functions.

Types come from the product, and so do operators, casts and the functions that are one call of a
library. ``test_function_values`` compares those with other libraries.
"""

from __future__ import annotations

import calendar
import math
import re
from collections.abc import Callable, Mapping
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from fractions import Fraction
from functools import partial
from typing import Any
from zoneinfo import ZoneInfo

from tests.support.features.oracle_python import find_plain_call
from tondo.features.errors import ValueStateError
from tondo.features.language.compile_row import RowFunction, _compile
from tondo.features.language.expressions import Expr
from tondo.features.language.types import TypedCall, TypedExpr, annotate_types
from tondo.features.values.dtypes import DType

_EPOCH, _MICROSECOND = datetime(1970, 1, 1, tzinfo=UTC), timedelta(microseconds=1)


def compile_row(expr: Expr, schema: Mapping[str, DType]) -> RowFunction:
    """Like the product's ``compile_row``, with the definitions below."""
    return _compile(_substitute(annotate_types(expr, schema)))


def _substitute(tree: TypedExpr) -> TypedExpr:
    tree = replace(tree, args=tuple(map(_substitute, tree.args)))
    if isinstance(tree, TypedCall) and (plain_call := find_plain_call(tree.node)):
        return replace(tree, overload=replace(tree.overload, row=plain_call))
    if not isinstance(tree, TypedCall) or tree.node.op not in _DEFINITIONS:
        return tree
    definition, dtype = _DEFINITIONS[tree.node.op], tree.dtype

    def row(*args: Any) -> Any:
        value = definition(*args)
        if value is not None and dtype == "int" and not -(2**63) <= value < 2**63:
            raise ValueStateError("overflow")
        return float(value) if value is not None and dtype == "float" else value

    return replace(
        tree,
        function=replace(tree.function, prepare=None),
        overload=replace(tree.overload, row=row),
    )


def _datetime(time: int, zone: str = "UTC") -> datetime:
    return (_EPOCH + time * _MICROSECOND).astimezone(ZoneInfo(zone))


def _truncate(time: int, *arguments: Any) -> int:
    *zone, period = arguments
    local = _datetime(time, *zone)
    day = local.replace(hour=0, minute=0, second=0, microsecond=0, fold=0)
    if isinstance(period, int):
        start = local - (local - day) % (period * _MICROSECOND)
        start = start.replace(fold=local.fold if period * _MICROSECOND < timedelta(1) else 0)
    else:
        month = {"quarter": (day.month - 1) // 3 * 3 + 1, "year": 1}.get(period, day.month)
        start = (
            day - timedelta(day.weekday()) if period == "week" else day.replace(month=month, day=1)
        )
    return (start - _EPOCH) // _MICROSECOND


def _parse_time(text: str, *arguments: Any) -> int | None:
    *zone, format, is_strict = arguments
    try:
        time = datetime.strptime(text, format)  # noqa: DTZ007
    except ValueError:
        if is_strict:
            raise ValueStateError("not a time") from None
        return None
    return (time.replace(tzinfo=time.tzinfo or ZoneInfo(*zone or ["UTC"])) - _EPOCH) // _MICROSECOND


def _values(collection: Any) -> list[Any]:
    values = collection.values() if isinstance(collection, dict) else collection
    return [value for value in values if value is not None]


def _sum(values: list[Any], divisor: int | None = None) -> Any:
    if not all(map(math.isfinite, values)):
        return sum(value for value in values if not math.isfinite(value))
    if divisor is None and all(isinstance(value, int) for value in values):
        return sum(values)
    total = sum(map(Fraction, values)) / (divisor or 1)
    try:
        return float(total)
    except OverflowError:
        return math.inf if total > 0 else -math.inf


def _variance(collection: Any, ddof: int) -> Any:
    values = [*map(float, _values(collection))]
    if len(values) <= ddof:
        return None
    mean = _sum(values, len(values))
    return _sum([(value - mean) * (value - mean) for value in values]) / (len(values) - ddof)


def _extreme(pick: Callable[..., Any], collection: Any) -> Any:
    values = _values(collection)
    return math.nan if any(value != value for value in values) else pick(values, default=None)


def _rank(value: Any) -> tuple[Any, ...]:
    return (value,) if value == value else ()


def _quantile(collection: Any, q: float) -> Any:
    values = sorted(map(float, _values(collection)), key=_rank)
    if not values:
        return None
    weight, index = math.modf(q * (len(values) - 1))
    low, high = values[int(index)], values[int(index) + (weight > 0)]
    return low + 0.0 if low == high else (1 - weight) * low + weight * high


def _key(value: Any) -> str:
    return (
        value if isinstance(value, str) else repr(value).lower().replace("-0.0", "0.0", value == 0)
    )


def _get(collection: Any, key: Any) -> Any:
    if isinstance(collection, dict):
        return collection.get(_key(key))
    return dict(enumerate(collection * 2, -len(collection))).get(key)


def _contains(collection: Any, value: Any) -> bool:
    if isinstance(collection, list):
        return any(element == value for element in collection)
    return _key(value) in collection


_DEFINITIONS: dict[str, Callable[..., Any]] = {
    "bins": lambda x, *edges: sum(edge <= x for edge in edges) if x == x else None,
    "position": lambda x, *keys: keys.index(x) if x in keys else -1,
    "greatest": lambda *values: _extreme(max, values),
    "least": lambda *values: _extreme(min, values),
    "week": lambda t: _datetime(t).isocalendar().week,
    "iso_year": lambda t: _datetime(t).isocalendar().year,
    "quarter": lambda t: math.ceil(_datetime(t).month / 3),
    "day_of_year": lambda t: _datetime(t).timetuple().tm_yday,
    "days_in_month": lambda t: calendar.monthrange(*_datetime(t).timetuple()[:2])[1],
    "truncate": _truncate,
    "strftime": lambda *args: _datetime(*args[:-1]).strftime(args[-1]),
    "parse_time": _parse_time,
    "matches": lambda text, pattern: bool(re.search(pattern, text, re.ASCII)),
    "extract": lambda text, pattern, group: (m := re.search(pattern, text, re.ASCII)) and m[group],
    "get": _get,
    "contains": _contains,
    "values": lambda entries: [value for _, value in sorted(entries.items())],
    "sum": lambda collection: _sum(_values(collection)),
    "mean": lambda collection: _sum(v, len(v)) if (v := _values(collection)) else None,
    "min": partial(_extreme, min),
    "max": partial(_extreme, max),
    "variance": _variance,
    "stddev": lambda *args: None if (v := _variance(*args)) is None else math.sqrt(v),
    "quantile": _quantile,
    "n_unique": lambda collection: len({*map(_rank, _values(collection))}),
}
