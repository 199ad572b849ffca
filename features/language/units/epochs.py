"""Warns about casts between times and integers that may not be in microseconds."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto

from tondo.features.durations import MINUTE
from tondo.features.findings import Finding
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Col, DurationLit, Expr, Lit, Ref
from tondo.features.language.functions.casts import CAST_OPS, scalar_target
from tondo.features.language.functions.registry import Unit, unit_of
from tondo.features.language.units.findings import Findings
from tondo.features.language.units.quantities import (
    PLAUSIBLE_TIME_RANGE,
    Kind,
    Quantity,
    has_microsecond_suffix,
)
from tondo.features.language.units.terms import constant_value
from tondo.features.values.dtypes import DType

_PASSTHROUGH_AGGREGATIONS = frozenset({"first", "last", "min", "max", "mean"})
_TYPICAL_VALUES = frozenset({"median", "quantile", "mode", "decayed_mean"})
_MICROS_PER_UNIT = {"seconds": 1_000_000, "milliseconds": 1_000}
_SUFFIXES_BY_UNIT = {
    "seconds": ("_s", "_sec", "_secs", "_seconds"),
    "milliseconds": ("_ms", "_msec", "_millis", "_milliseconds"),
}
_CAST_EXPLANATION = "Casts between timestamps and integers use microseconds since 1970"


class _ValueType(Enum):
    TIME = auto()
    EPOCH = auto()
    """A time that was cast to an integer."""
    NUMBER = auto()
    OTHER = auto()


@dataclass(frozen=True, slots=True)
class _InferredValue:
    """A value's type, plus the unscaled columns and constants that it depends on."""

    type: _ValueType = _ValueType.OTHER
    columns: frozenset[str] = frozenset()
    constants: frozenset[float] = frozenset()


class EpochCheck:
    """Checks a view's features, in dependency order, for epoch values in the wrong unit.

    ``measured`` and ``features`` hold the known quantities of columns and features.
    """

    def __init__(
        self,
        columns: Mapping[str, DType],
        column_quantities: Mapping[str, Quantity],
        features: Mapping[str, Quantity],
    ) -> None:
        self._columns, self._column_quantities, self._feature_quantities = (
            columns,
            column_quantities,
            features,
        )
        self._values: dict[str, _InferredValue] = {}
        self._findings = Findings()

    def check(self, name: str, feature: Aggregation | Expr, findings: Findings) -> None:
        """Checks a feature's timestamp casts and adds any warnings to ``findings``."""
        self._findings = findings
        if isinstance(feature, Expr):
            value = self._visit(feature)
        else:
            if feature.condition is not None:
                self._visit(feature.condition)
            value = _InferredValue() if feature.of is None else self._visit(feature.of)
            is_year = isinstance(feature.of, Call) and feature.of.op in ("year", "iso_year")
            is_rounded = feature.kind in ("median", "quantile") and feature.event_count is None
            if is_rounded and (is_year or value.type is _ValueType.EPOCH):
                findings.warn(
                    Finding(
                        "rounded-quantile",
                        f"takes the {feature.kind} of dates. With more than 100 values, it rounds "
                        "them by up to 0.8 %: months or years",
                        "For an exact value, use over(events(1000)).",
                    )
                )
            value = (
                value
                if feature.kind in _PASSTHROUGH_AGGREGATIONS | _TYPICAL_VALUES
                else _InferredValue()
            )
        self._values[name] = _InferredValue(value.type) if has_microsecond_suffix(name) else value

    def _visit(self, expr: Expr) -> _InferredValue:
        if isinstance(expr, Call):
            return self._visit_call(expr, [self._visit(arg) for arg in expr.args])
        if isinstance(expr, Col):
            return self._visit_column(expr.name)
        if isinstance(expr, Ref):
            quantity = self._feature_quantities.get(expr.name)
            is_time = quantity is not None and quantity.kind is Kind.TIME
            return (
                _InferredValue(_ValueType.TIME)
                if is_time
                else self._values.get(expr.name, _InferredValue())
            )
        if (number := constant_value(expr)) is not None:
            return _InferredValue(_ValueType.NUMBER, constants=frozenset({number}))
        is_time = not isinstance(expr, Lit) or expr.dtype == "time"  # or the query time
        return _InferredValue(_ValueType.TIME if is_time else _ValueType.OTHER)

    def _visit_column(self, name: str) -> _InferredValue:
        dtype, quantity = self._columns.get(name), self._column_quantities.get(name)
        if dtype == "time":
            return _InferredValue(_ValueType.TIME)
        has_unit = has_microsecond_suffix(name) or (quantity is not None and quantity.has_unit)
        if has_unit or dtype not in ("int", "float", "str"):
            return _InferredValue()
        return _InferredValue(
            _ValueType.OTHER if dtype == "str" else _ValueType.NUMBER, frozenset({name})
        )

    def _visit_call(self, call: Call, args: list[_InferredValue]) -> _InferredValue:
        if call.op in CAST_OPS:
            return self._visit_cast(args[0], scalar_target(call))
        unit = unit_of(call.op)
        if unit is Unit.TIME:
            return _InferredValue(_ValueType.TIME)
        if unit is Unit.KEEP and call.op != "neg":
            return args[0]
        if call.op in ("add", "sub"):
            args = [_drop_durations(arg) for arg in args]
        elif call.op == "mod" or unit not in (Unit.SHARE, Unit.CHOOSE, Unit.COMPARE):
            return _InferredValue()  # a factor is taken as the conversion
        args = args[1:] if unit is Unit.CHOOSE else args
        types, value = [arg.type for arg in args], _merge_values(args)
        if _ValueType.EPOCH in types:
            self._warn(value)
            value = _InferredValue(_ValueType.EPOCH)
        elif any(isinstance(arg, DurationLit) for arg in call.args):
            value = _InferredValue(value.type)  # a number next to a duration has its own warning
        is_difference = call.op == "sub" and types[1] in (_ValueType.TIME, _ValueType.EPOCH)
        return _InferredValue() if is_difference or unit is Unit.COMPARE else value

    def _visit_cast(self, value: _InferredValue, target: str) -> _InferredValue:
        if target == "time":
            if value.type is _ValueType.NUMBER:
                self._warn(value)
            return _InferredValue(_ValueType.TIME)
        if target not in ("int", "float"):
            return _InferredValue()
        is_time = value.type in (_ValueType.TIME, _ValueType.EPOCH)
        return replace(value, type=_ValueType.EPOCH if is_time else _ValueType.NUMBER)

    def _warn(self, value: _InferredValue) -> None:
        for name in sorted(value.columns):
            self._findings.warn(_column_warning(name, self._columns[name]))
        for number in sorted(value.constants):
            for unit, factor in _MICROS_PER_UNIT.items():
                if PLAUSIBLE_TIME_RANGE[0] <= number * factor <= PLAUSIBLE_TIME_RANGE[1]:
                    self._findings.warn(
                        Finding(
                            "unit-mismatch",
                            f"uses {number:.0f} as microseconds, but it looks like {unit} since "
                            "1970",
                            f"{_CAST_EXPLANATION}: write {number:.0f} * {factor:_}.",
                        )
                    )


def _column_warning(name: str, dtype: DType) -> Finding:
    column = f'col("{name}")' + (".cast(int)" if dtype == "str" else "")
    for unit, suffixes in _SUFFIXES_BY_UNIT.items():
        if name.lower().endswith(suffixes):
            return Finding(
                "unit-mismatch",
                f"uses {name!r} as microseconds, but its name suggests {unit}",
                f"{_CAST_EXPLANATION}: write ({column} * {_MICROS_PER_UNIT[unit]:_}).",
            )
    return Finding(
        "unit-mismatch",
        f"uses {name!r} as microseconds, but its unit is not known",
        f"{_CAST_EXPLANATION}: write ({column} * 1_000_000) if it is in seconds, * 1_000 for "
        "milliseconds, or * 1 to confirm microseconds.",
    )


def _drop_durations(value: _InferredValue) -> _InferredValue:
    """Drops constants that are whole minutes in µs, since they are probably durations."""
    return replace(value, constants=frozenset(n for n in value.constants if n % MINUTE))


def _merge_values(values: Sequence[_InferredValue]) -> _InferredValue:
    types = {value.type for value in values}
    return _InferredValue(
        next(each for each in _ValueType if each in types),
        frozenset(name for value in values for name in value.columns),
        frozenset(number for value in values for number in value.constants),
    )
