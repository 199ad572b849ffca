"""Warnings and errors for ambiguous or incompatible units."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, field

from tondo.features.durations import (
    CALENDAR_SPAN,
    DAY,
    MILLISECOND,
    MINUTE,
    SECOND,
    duration,
    is_multiple,
)
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.expressions import Col, DurationLit, Expr, Lit
from tondo.features.language.internal_names import describe_name
from tondo.features.language.units.names import format_unit_call, unit_in_name
from tondo.features.language.units.quantities import Kind, has_microsecond_suffix
from tondo.features.language.units.terms import Term, constant_value

RATE_HINT = (
    "Apply each duration to the expression: rate * hours(1) > 100, not rate > 100 / hours(1)."
)
_UNIT_HINT = (
    "Divide the duration by that number's unit: days(7) / seconds(1), days(7) / days(1), or "
    "int(days(7)) for microseconds."
)
_MAX_PLAUSIBLE_SECONDS = 10**10


@dataclass(slots=True)
class Findings:
    """The results of one feature's unit checks, for a plan to report.

    ``constants`` are the numbers that the feature combines with seconds. Each warning continues a
    sentence that starts with the feature's name.
    """

    constants: list[Lit] = field(default_factory=list)
    warnings: list[Finding] = field(default_factory=list)

    def add_constants(self, values: Sequence[Expr]) -> None:
        """Appends the numeric literals in ``values`` to ``constants``."""
        self.constants += [v for v in values if isinstance(v, Lit) and v.dtype in ("int", "float")]

    def warn(self, warning: Finding) -> None:
        """Records a warning, ignoring duplicates."""
        if warning not in self.warnings:
            self.warnings.append(warning)

    def warn_of_unclear_unit(self, terms: Sequence[Term]) -> None:
        """Records that a duration is used as a plain number of microseconds."""
        if any(term.kind is Kind.RATIO for term in terms):
            self.warn(
                Finding(
                    "unit-mismatch",
                    "combines a duration with a time interval that was already divided by its "
                    "unit, so its values are wrong",
                    "Use age < days(7), or age / days(1) < 7.",
                    severity="error",
                )
            )
            return
        self.warn(
            Finding(
                "unit-mismatch",
                f"combines a duration with {_other_operand(terms)} whose unit is unknown. Its "
                "values are wrong unless that number is in microseconds",
                _unit_hint(terms),
                # A column whose type is not known yet may turn out to be a duration.
                severity="warning" if any(t.kind is Kind.PENDING for t in terms) else "error",
            )
        )

    def check_duration(self, constant: DurationLit) -> None:
        """Warns about ``hours(3) + 1800``, in which the plain number counts as microseconds."""
        if not isinstance(constant.value, int | float) or not math.isfinite(constant.value):
            return
        duration_us = abs(constant.value * constant.unit)
        if duration_us > CALENDAR_SPAN and is_multiple(duration_us, MINUTE * SECOND):
            self.warn(
                Finding(
                    "unit-mismatch",
                    "has a duration of over 10,000 years",
                    "If you passed days() to timedelta(), use only one of them.",
                    severity="error",
                )
            )
        minutes = round(duration_us / MINUTE)
        offset = round(abs(duration_us - minutes * MINUTE), 1)
        # One microsecond makes a bound exclusive, and tenths of a second are intentional.
        if minutes and 1 < offset < 3 * SECOND and not offset % 1 and offset % (SECOND // 10):
            self.warn(
                Finding(
                    "unit-mismatch",
                    f"has a duration that is {offset:,.0f} microseconds away from "
                    f"{duration(minutes * MINUTE)}",
                    f"If you added a plain number, give it a unit, as in seconds({offset:.0f}).",
                )
            )

    def check_plain_argument(self, op: str, argument: Term) -> None:
        """Warns if a function such as ``log`` is applied to a raw duration in microseconds."""
        if _is_unlabeled_duration(argument):
            action = "takes the logarithm of" if op.startswith("log") else f"applies {op}() to"
            self.warn(
                Finding(
                    "unit-mismatch",
                    f"{action} {_duration_name(argument)}, which is in microseconds",
                    "Divide it by a unit first, such as seconds(1) or days(1).",
                )
            )

    def check_plain_numbers(self, terms: Sequence[Term]) -> None:
        """Warns if a duration is compared with, added to or replaced by a plain number."""
        durations = [term for term in terms if _is_unlabeled_duration(term)]
        if not durations or any(
            term.quantity.unit > 1 or term.kind is Kind.PENDING for term in terms
        ):
            return
        for number in (constant_value(term.expr) for term in terms):
            # 0 has no unit, -1 stands for "none", and int(days(7)) is in microseconds.
            if number and number != -1 and math.isfinite(number) and number % SECOND:
                self.warn(
                    Finding(
                        "unit-mismatch",
                        f"combines {_duration_name(durations[0])}, which is in microseconds, with "
                        f"the plain number {number:,}",
                        "Use a duration instead, such as days(7).",
                        severity="error",
                    )
                )

    def check_divisor(self, term: Term, divisor: float) -> None:
        """Warns if a duration is divided by a plain number that is not a unit conversion."""
        if _is_unlabeled_duration(term) and abs(divisor) != 1:
            self.warn(
                Finding(
                    "unit-mismatch",
                    f"divides {_duration_name(term)}, which is in microseconds, by the plain "
                    f"number {divisor:,.12g}",
                    "To convert to days, divide by days(1). For a fraction of the duration, "
                    "multiply, as in * 0.5.",
                )
            )


def _is_unlabeled_duration(term: Term) -> bool:
    """Whether the term is a duration in µs whose input names do not indicate that unit."""
    is_duration = term.quantity.has_unit and term.quantity.is_duration and term.quantity.unit == 1
    return is_duration and not any(map(has_microsecond_suffix, term.expr.names()))


def _duration_name(term: Term) -> str:
    names = term.expr.names()
    return f"a duration from {describe_name(names[0])}" if names else "a duration"


def unit_mismatch_error(terms: Sequence[Term]) -> DefinitionError:
    """Builds the error for a duration combined with a number in an incompatible unit."""
    return DefinitionError(
        f"cannot combine a duration with {_other_operand(terms)} in another unit",
        f"{_UNIT_HINT} A plain time difference needs no conversion.",
    )


def _unit_hint(terms: Sequence[Term]) -> str:
    """Returns a hint that suggests a divisor, based on the other operand's name if possible."""
    for expr in (term.expr for term in terms if not term.quantity.needs_unit):
        unit = unit_in_name(expr.name) if isinstance(expr, Col) else None
        if unit and unit >= MILLISECOND:
            return f"The operand's name suggests dividing the duration by {format_unit_call(unit)}."
    return _UNIT_HINT


def _other_operand(terms: Sequence[Term]) -> str:
    other_operands = (term.expr for term in terms if not term.quantity.needs_unit)
    names = [name for expr in other_operands for name in expr.names()]
    return f"a number from {describe_name(names[0])}" if names else "a number"


def check_threshold(threshold: Expr) -> None:
    """Raises DefinitionError if seconds are compared with a constant that is clearly in µs.

    Small constants are allowed because they may be in seconds. Stored definitions are never
    rejected.
    """
    number = constant_value(threshold)
    if not (number and isinstance(threshold, Lit) and threshold.is_new):
        return
    size = abs(number)
    if (
        size >= _MAX_PLAUSIBLE_SECONDS
        and looks_like_microseconds(number)
        and is_multiple(size, MINUTE)
    ):
        raise DefinitionError(
            f"{number!r} is compared with seconds, but looks like "
            f"{duration(round(number))} in microseconds",
            "Put the duration before any float factor: days(1) * 1.5, not "
            f"1.5 * days(1). If you do mean seconds, write seconds({round(number)}).",
        )


def looks_like_microseconds(number: float) -> bool:
    """Whether a plain number of seconds looks like a duration in µs, such as ``1.5 * days(1)``."""
    size = abs(number)
    if not math.isfinite(size) or size > 10**16:
        return False
    is_half_minutes, digits = is_multiple(size, MINUTE / 2), f"{size:.0e}"
    if size == float(digits) and (digits[0] == "1" or (size > 1e9 and not is_half_minutes)):
        return False  # 1e6 converts a unit, and 5e9 stands for "never"
    if size >= _MAX_PLAUSIBLE_SECONDS:
        return is_multiple(size, MILLISECOND)
    is_fraction = size > 1e5 and is_multiple(size, SECOND / 20) and size % (DAY / SECOND) != 0
    return isinstance(number, float) and (is_half_minutes or is_fraction)
