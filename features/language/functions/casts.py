"""Conversions between types."""

from __future__ import annotations

import math
import re
import zlib
from datetime import datetime
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import DefinitionError, ValueStateError
from tondo.features.language.columns import Array, Result
from tondo.features.language.functions.building import call, nodes, require_choice, require_int
from tondo.features.language.functions.registry import Overload, Unit, define
from tondo.features.language.internal_names import describe_name
from tondo.features.values.dtypes import DType, dtype_of, element_dtype
from tondo.features.values.integers import check_int64
from tondo.features.values.timestamps import from_epoch_micros, to_epoch_micros

if TYPE_CHECKING:
    from tondo.features.language.expressions import Call, Expr

_INTEGER_PATTERN = re.compile(r"[+-]?[0-9]{1,4000}")
_NUMBER_PATTERN = re.compile(
    r"(?i)[+-]?([0-9]+\.?[0-9]*(e[+-]?[0-9]+)?|\.[0-9]+(e[+-]?[0-9]+)?|inf|nan)"
)


def _parse_bool(value: str) -> bool:
    if value in ("true", "false"):
        return value == "true"
    advice = " (use lower() before the cast)" if value.lower() in ("true", "false") else ""
    raise ValueStateError(f"{value!r} is not true or false{advice}")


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
    return to_epoch_micros(timestamp)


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
        return from_epoch_micros(value).isoformat().replace("+00:00", "Z")
    except OverflowError:
        raise ValueStateError("the time is outside the years 1 to 9999") from None


def _floats_to_ints(values: Array) -> Result:
    is_valid = (values == np.floor(values)) & (values >= -(2.0**63)) & (values < 2.0**63)
    return Result(values.astype(np.int64), errors=~is_valid)


def _to_strings(values: Array) -> pa.Array:
    return pa.array(values).cast(pa.string())


def describe_input(node: Expr) -> str:
    """Describes the value that a call failed on, such as ``a value from 'price'``."""
    names = " or ".join(dict.fromkeys(map(describe_name, node.names())))
    return f"a value from {names}" if names else "a value"


def _failure(node: Call) -> str:
    return f"{describe_input(node)} that cannot be cast to {node.params[0]}"


def _bool_failure(node: Call) -> str:
    return f"{_failure(node)} (for 'True' or 'FALSE', use lower() first)"


# Some of these never fail, but the layout of stored partials depends on `fails`.
_OVERLOADS = (
    Overload("bool -> float", float, lambda a: a.astype(np.float64)),
    Overload("bool -> int", int, lambda a: a.astype(np.int64)),
    Overload("bool -> str", lambda a: "true" if a else "false", _to_strings, fails=_failure),
    Overload("float -> int", _float_to_int, _floats_to_ints, fails=_failure),
    Overload("float -> str", repr, fails=_failure),
    Overload("int -> bool", _int_to_bool, fails=_failure),
    Overload("int -> float", float, lambda a: a.astype(np.float64)),
    Overload("int -> str", str, _to_strings, fails=_failure),
    Overload("int -> time", int, lambda a: a, fails=_failure),
    Overload("str -> bool", _parse_bool, fails=_bool_failure),
    Overload("str -> float", _parse_float, fails=_failure),
    Overload("str -> int", _parse_int, fails=_failure),
    Overload("str -> time", _parse_time, fails=_failure),
    Overload("time -> int", int, lambda a: a),
    Overload("time -> str", _format_time, fails=_failure),
)


def _null_on_failure(cast: Overload) -> Overload:
    def row(value: Any) -> Any:
        try:
            return cast.row(value)
        except ValueStateError:
            return None

    def column(values: Array) -> Any:
        assert cast.column is not None
        result = cast.column(values)
        return Result(result.values, nulls=result.errors) if isinstance(result, Result) else result

    return Overload(cast.signature, row, None if cast.column is None else column)


def _for_lists(cast: Overload) -> Overload:
    source, target = cast.signature.split(" -> ")
    return Overload(
        f"list<{source}> -> list<{target}>",
        lambda values: [None if value is None else cast.row(value) for value in values],
        fails=cast.fails,
    )


def _by_types(*scalar_casts: Overload) -> dict[tuple[str, ...], Overload]:
    casts = (*scalar_casts, *map(_for_lists, scalar_casts))
    return {tuple(cast.signature.split(" -> ")): cast for cast in casts}


CASTS = _by_types(*_OVERLOADS)
LENIENT_CASTS = _by_types(*map(_null_on_failure, _OVERLOADS))
CAST_OPS = ("cast", "try_cast")


def scalar_target(cast: Call) -> DType:
    """Returns the type that a cast gives to a scalar, or to each element of a list."""
    target = str(cast.params[0])
    return element_dtype(target) if target.startswith("list<") else target


def find_cast(value: Expr, source: DType, target: DType) -> Overload:
    """Returns a cast. Raises DefinitionError if there is none, or if it fails for a constant."""
    if (source, target) not in CASTS:
        raise DefinitionError(f"{source} cannot be cast to {target}", _cast_hint(source, target))
    if isinstance(value, nodes.Lit) and value.value is not None:
        try:
            CASTS[source, target].row(value.value)
        except ValueStateError as error:
            raise DefinitionError(
                f"the constant {value.value!r} cannot be cast to {target}: {error.what}",
                f"Use a constant of type {target}.",
            ) from None
    return CASTS[source, target]


def _cast_hint(source: DType, target: DType) -> str:
    if (source, target) == ("time", "float"):
        return (
            "For seconds since 1970, use .cast(int) / 1e6. For elapsed time, subtract timestamps."
        )
    if (source, target) == ("float", "time"):
        return "For seconds since 1970, use (col('x') * 1e6).floor().cast(int).cast(datetime)."
    if (source, f"list<{target}>") in CASTS:
        name = "datetime" if target == "time" else target
        return f"To cast each element, use cast(list[{name}])."
    targets = sorted(to_type for from_type, to_type in CASTS if from_type == source)
    if not targets:
        return "Only scalars and lists of scalars can be cast."
    return f"Supported casts: {', '.join(targets)}."


class CastMethods:
    """The methods that convert an expression to another type."""

    __slots__ = ()

    @define(
        *LENIENT_CASTS.values(),
        op="try_cast",
        unit=Unit.CAST,
        examples={"s.cast(float, strict=False)": None},
    )
    @define(
        *CASTS.values(),
        unit=Unit.CAST,
        examples={"n.cast(str)": "7", "lit('9,10').split(',').cast(list[int])": [9, 10]},
    )
    def cast(self, to: Any, *, strict: bool = True) -> Expr:
        """Casts the value to another type. A failure is an ``error``, or null if not ``strict``.

        Casts between timestamps and integers use epoch microseconds. For a column in epoch seconds,
        use ``(col("x") * 1_000_000).cast(datetime)``. ``cast(list[int])`` casts each element of a
        list; if not ``strict``, only the elements that fail are null.
        """
        op = "cast" if require_choice("cast", strict, True, False) else "try_cast"
        return call(op, self, params=(dtype_of(to),))

    @define(
        Overload(
            "T -> int",
            lambda value, buckets: zlib.crc32(str(value).encode()) % buckets,
            types=("str", "int"),
        ),
        hint="Use a str or an int.",
        examples={"n.hash_bucket(100)": 46},
    )
    def hash_bucket(self, buckets: int) -> Expr:
        """Hashes a string or integer to a stable bucket in ``[0, buckets)``, using CRC-32."""
        return call("hash_bucket", self, params=(require_int("hash_bucket", buckets, 1),))
