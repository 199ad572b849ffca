"""Tracks units through constant factors and warns about mismatches.

Automatic conversion applies only to durations. This check covers manual conversions and units
implied by column names. It never changes a value.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import replace

from tondo.features.durations import DAY, HOUR, MILLISECOND, MINUTE, SECOND, is_multiple
from tondo.features.findings import Finding
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.aggregations import Aggregation
from tondo.features.language.expressions import Call, Col, DurationLit, Expr, Ref
from tondo.features.language.functions.casts import CAST_OPS, scalar_target
from tondo.features.language.functions.registry import Unit, unit_of
from tondo.features.language.internal_names import describe_name, is_internal
from tondo.features.language.units.findings import looks_like_microseconds
from tondo.features.language.units.names import (
    format_unit_call,
    nearest_unit,
    unit_in_name,
    unit_name,
)
from tondo.features.language.units.quantities import PLAUSIBLE_TIME_RANGE, Kind, Quantity, Scale
from tondo.features.language.units.terms import constant_value

_PRODUCT_OPS = ("mul", "div", "floordiv")
_MAX_PLAUSIBLE_S = 3_660 * 86_400
_UNKNOWN_UNIT_HINTS = {
    Scale(1): "* 1_000_000 after the value if it is in seconds",
    Scale(SECOND, base=SECOND): "a unit after the value, as in * days(1)",
}
"""Hints for units that Tondo chooses implicitly, which a plain column may not match."""
_TIMESTAMP_SCALE = Scale(math.nan)
"""Sentinel for a timestamp, which has no unit until it is cast or subtracted."""


class ScaleCheck:
    """Checks a converted feature for unit mismatches.

    ``get_quantity`` returns the quantity of a column or feature reference.
    """

    def __init__(self, get_quantity: Callable[[Expr], Quantity]) -> None:
        self._get_quantity = get_quantity
        self.warnings: list[Finding] = []

    def check(self, feature: Aggregation | Expr) -> Scale | None:
        """Collects a feature's unit warnings and returns its scale, or None if unknown."""
        if isinstance(feature, Expr):
            return self._visit(feature)
        scales = [self._visit(expr) for expr in feature.expressions()]
        return scales[0] if KINDS[feature.kind].keeps_unit else None

    def check_name(self, name: str, scale: Scale | None) -> None:
        """Warns if a feature's name, such as days_since, does not match its actual unit."""
        unit = None if is_internal(name) else unit_in_name(name)
        if unit is None or scale is None or scale.column or scale.base != SECOND:
            return
        is_spelled_out = unit >= MILLISECOND and unit_name(unit) in name.lower()
        if is_spelled_out and _units_differ(unit, scale.unit):
            self.warnings.append(
                Finding(
                    "unit-mismatch",
                    f"is in {_describe_scale(scale)}, despite its name",
                    f"Divide the time difference by {format_unit_call(unit)}.",
                )
            )

    def _visit(self, expr: Expr, is_factor: bool = False) -> Scale | None:
        if not isinstance(expr, Call):
            return self._visit_leaf(expr)
        scales = [self._visit(arg, expr.op in _PRODUCT_OPS) for arg in expr.args]
        if expr.op in _PRODUCT_OPS:
            scale = self._visit_product(expr, *scales)
            if scale is not None and not is_factor:
                self._check_divisor(scale)
            return scale
        if unit_of(expr.op) is Unit.TIME:
            return _TIMESTAMP_SCALE
        if expr.op in CAST_OPS:
            return self._visit_cast(scales[0], scalar_target(expr))
        if (unit := unit_of(expr.op)) in (Unit.SHARE, Unit.CHOOSE, Unit.COMPARE):
            start = 1 if unit is Unit.CHOOSE else 0
            scale = self._combine_scales(expr.op, expr.args[start:], scales[start:])
            return None if unit is Unit.COMPARE else scale
        return scales[0] if unit is Unit.KEEP else None

    def _visit_leaf(self, expr: Expr) -> Scale | None:
        if isinstance(expr, DurationLit):
            return None
        quantity = self._get_quantity(expr)
        if quantity.kind is Kind.TIME:
            return _TIMESTAMP_SCALE
        is_source_column = isinstance(expr, Col) and "__" not in expr.name
        return _scale_from_name(expr.names()[0]) if is_source_column else quantity.scale

    def _visit_cast(self, scale: Scale | None, target: str) -> Scale | None:
        if target == "time":
            if scale and unit_name(scale.unit) not in ("", "microseconds"):
                self.warnings.append(
                    Finding(
                        "unit-mismatch",
                        f"casts {_describe_scale(scale)} to a time, but the cast expects "
                        "microseconds since 1970",
                        f"Add {_format_factor(scale.unit).replace('/', '//')} before the cast.",
                        severity="error",
                    )
                )
            return _TIMESTAMP_SCALE
        if target not in ("int", "float"):
            return None
        return Scale(1, is_epoch=True) if scale is _TIMESTAMP_SCALE else scale

    def _visit_product(self, call: Call, left: Scale | None, right: Scale | None) -> Scale | None:
        # Two named columns may well be a rate, such as minutes of calls per day.
        if call.op != "mul" and left and right and not (left.column and right.column):
            self._check_units_match(left, right, may_be_rate=True)
        scale, factor = left, call.args[1]
        if call.op == "mul" and left is None:
            scale, factor = right, call.args[0]
        if scale is None or scale is _TIMESTAMP_SCALE:
            return None
        if isinstance(factor, DurationLit) and isinstance(factor.value, int | float):
            unit = factor.value * factor.unit
            if call.op != "mul":
                return None if scale.column or unit <= 0 else replace(scale, unit=unit)
            scale = _without_multiplier(scale)
            if scale.column and _units_differ(scale.unit, unit):
                self.warnings.append(
                    Finding(
                        "unit-mismatch",
                        f"uses {_describe_scale(scale)} as a number of {unit_name(unit)}",
                        "Multiply the value by a duration that matches its unit.",
                        severity="error",
                    )
                )
        number = abs(constant_value(factor) or 1)
        if number == 1:  # not a constant, or the `* 1` that confirms a unit
            return None
        if not looks_like_microseconds(number):  # which has a warning of its own
            self._check_factor(scale, number if call.op == "mul" else 1 / number)
        return replace(scale, unit=scale.unit / number if call.op == "mul" else scale.unit * number)

    def _check_factor(self, scale: Scale, factor: float) -> None:
        """Warns if a factor looks like a duplicate conversion or a per-microsecond rate."""
        is_converted = scale.base == SECOND and scale.unit >= HOUR
        if is_converted and factor > 0 and is_multiple(1 / factor, 3_600):
            self.warnings.append(
                Finding(
                    "unit-mismatch",
                    f"divides by {1 / factor:,.0f} after the seconds were already converted",
                    "Remove one of the two divisions.",
                )
            )
        is_seconds = scale.unit == SECOND and not scale.is_epoch
        if is_seconds and 0 < factor < 1e-10:
            self.warnings.append(
                Finding(
                    "unit-mismatch",
                    f"scales seconds by {factor:.3g}, which looks like a rate per microsecond",
                    "Divide by the duration itself, as in x / days(7) * 0.7.",
                )
            )

    def _check_divisor(self, scale: Scale) -> None:
        """Warns if a divisor is off from a common unit by a factor of 1,000 or 1,000,000."""
        common_units = {HOUR: "hours", DAY: "days", 7 * DAY: "weeks", 30 * DAY: "months"}
        common_units |= {365 * DAY: "years", 1461 * DAY // 4: "years", MINUTE: "minutes"}
        if scale.base < SECOND:  # pandas casts times to nanoseconds, so people divide by 1e9
            common_units[SECOND] = "seconds"
        for unit, name in common_units.items():
            for error in (1e-6, 1e-3, 1e3):
                # Hours times 1,000 may be a price, but nothing explains a short divisor.
                is_short = scale.base * 1.5 < scale.unit and scale.base < SECOND < unit
                if math.isclose(scale.unit, unit * error) and (error > 1 or is_short):
                    self.warnings.append(
                        Finding(
                            "unit-mismatch",
                            f"divides {_describe_scale(replace(scale, unit=scale.base))} by "
                            f"{scale.unit / scale.base:,.0f}",
                            f"For {name}, divide by {unit / scale.base:_.0f}.",
                        )
                    )

    def _combine_scales(
        self, op: str, args: Sequence[Expr], scales: Sequence[Scale | None]
    ) -> Scale | None:
        """Checks that the operands share a unit and returns the result's scale."""
        if any(scale is _TIMESTAMP_SCALE for scale in scales):
            return Scale(SECOND, base=SECOND) if op == "sub" else _TIMESTAMP_SCALE
        known_scales = [scale for scale in scales if scale is not None]
        if not known_scales:
            return None
        first_scale = known_scales[0]
        for arg, scale in zip(args, scales, strict=True):
            if scale is None:
                self._check_operand(op, first_scale, arg)
            else:
                self._check_units_match(first_scale, scale)
        if not all(math.isclose(scale.unit, first_scale.unit) for scale in known_scales):
            return None
        is_duration = op == "mod" or (op == "sub" and constant_value(args[1]) is None)
        return replace(first_scale, is_epoch=first_scale.is_epoch and not is_duration)

    def _check_units_match(self, first: Scale, second: Scale, *, may_be_rate: bool = False) -> None:
        # After a factor such as 44, a value's unit is only a guess.
        is_certain = not may_be_rate and _units_differ(first.unit, second.unit)
        if not math.isclose(first.unit, second.unit):
            first, second = _without_multiplier(first), _without_multiplier(second)
        if _units_differ(first.unit, second.unit):
            self.warnings.append(
                Finding(
                    "unit-mismatch",
                    f"combines {_describe_scale(first)} with {_describe_scale(second)}",
                    f"Convert the second value with {_format_factor(second.unit / first.unit)} "
                    "(in parentheses), or add * 1 to confirm that the units are correct.",
                    severity="error" if is_certain else "warning",
                )
            )

    def _check_operand(self, op: str, scale: Scale, operand: Expr) -> None:
        number = constant_value(operand)
        if number is not None and (unit := _guess_unit(abs(number), scale, op)):
            self.warnings.append(
                Finding(
                    "unit-mismatch",
                    f"combines {_describe_scale(scale)} with {number:,}, which looks like "
                    f"{unit_name(unit)}",
                    f"If so, write {number:_} {_format_factor(unit / scale.unit)}.",
                )
            )
        elif scale in _UNKNOWN_UNIT_HINTS and (name := self._name_without_unit(operand)):
            self.warnings.append(
                Finding(
                    "unit-mismatch",
                    f"combines {_describe_scale(scale)} with {name}, whose unit is unknown",
                    f"Add {_UNKNOWN_UNIT_HINTS[scale]}, or * 1 to confirm "
                    f"{_describe_scale(scale)}.",
                )
            )

    def _name_without_unit(self, expr: Expr) -> str | None:
        """Returns the operand's column or feature name if its unit is unknown, or None."""
        while isinstance(expr, Call) and (
            unit_of(expr.op) in (Unit.KEEP, Unit.CAST)
            or expr.op in ("clip", "fill_null", "coalesce")
        ):
            expr = expr.args[0]
        if isinstance(expr, Call) and expr.op in ("mul", "div"):
            value, factor = sorted(expr.args, key=lambda arg: constant_value(arg) is not None)
            number = 1 if isinstance(factor, DurationLit) else abs(constant_value(factor) or 1)
            # Such a factor is too small to be a conversion, and is not the confirming `* 1`.
            return self._name_without_unit(value) if number != 1 and 0.01 < number < 24 else None
        if isinstance(expr, Col | Ref) and self._get_quantity(expr).kind is Kind.UNKNOWN:
            return describe_name(expr.names()[0])
        return None


def _guess_unit(number: float, scale: Scale, op: str) -> float | None:
    """Guesses a constant's intended unit if it is implausible in the scale's unit."""
    name, duration_us = unit_name(scale.unit), number * scale.unit
    if not name:
        return None
    if scale.is_epoch and unit_of(op) is Unit.COMPARE:
        low, high = PLAUSIBLE_TIME_RANGE
        units = (unit for unit in (1e-3, 1, MILLISECOND, SECOND) if low <= number * unit <= high)
        return next((unit for unit in units if _units_differ(unit, scale.unit)), None)
    if scale.unit > 2 * MINUTE:
        smaller_units = (1, MILLISECOND, SECOND)
        return next((unit for unit in smaller_units if is_multiple(number * unit, DAY)), None)
    is_millis = is_multiple(number, 3_600_000) and not is_multiple(number, SECOND)
    if name == "seconds":
        return MILLISECOND if is_millis and unit_of(op) is Unit.COMPARE else None
    if name == "minutes" or is_multiple(duration_us, 5 * SECOND):
        return None
    if name == "microseconds" and (is_millis or is_multiple(number, 86_400_000)):
        return MILLISECOND
    if number > _MAX_PLAUSIBLE_S:
        return None
    if is_multiple(number, 86_400):
        return SECOND
    # Stored latencies can be a few µs, but the times of events are rarely that close.
    is_unusual_number = number % 1_000 and (is_multiple(number, 60) or 1 < number < 1_000)
    is_seconds = is_multiple(number, 3_600) and not is_multiple(duration_us, SECOND / 10)
    is_seconds = is_seconds or bool(is_unusual_number and name == "microseconds") or number == 3_600
    return SECOND if is_seconds and not scale.column else None


def _without_multiplier(scale: Scale) -> Scale:
    """Rounds a scale to a named unit. For example, ``term_days * 1.5`` is still in days."""
    if not 0 < scale.unit < math.inf or unit_name(scale.unit):
        return scale
    multiplier = max(scale.unit / scale.base, scale.base / scale.unit)
    is_conversion = multiplier > 11 and not math.isclose(multiplier, 100)  # which gives percent
    return replace(scale, unit=nearest_unit(scale.unit) if is_conversion else scale.base)


def _scale_from_name(column: str) -> Scale | None:
    unit = unit_in_name(column)
    return Scale(unit, base=unit, column=column) if unit else None


def _units_differ(unit: float, other_unit: float) -> bool:
    """Checks whether two units are different named units, such as hours and days."""
    return len({unit_name(unit), unit_name(other_unit)} - {""}) == 2


def _describe_scale(scale: Scale) -> str:
    origin = f" (based on the name {scale.column!r})" if scale.column else ""
    return f"{unit_name(scale.unit)}{origin}"


def _format_factor(ratio: float) -> str:
    symbol, number = ("*", ratio) if ratio >= 1 else ("/", 1 / ratio)
    return f"{symbol} {round(number) if is_multiple(number, 1) else number:_}"
