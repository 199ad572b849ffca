"""Unit conversion for multiplication and division."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from tondo.features.durations import MILLISECOND, MINUTE, SECOND, is_multiple
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.expressions import Call, DurationLit, Expr, Lit
from tondo.features.language.units.findings import Findings
from tondo.features.language.units.quantities import (
    CONSTANT,
    COUNT,
    PENDING,
    SECONDS,
    UNKNOWN,
    Kind,
    Quantity,
    raise_to_power,
    rescale,
)
from tondo.features.language.units.slopes import without_slope_units
from tondo.features.language.units.sums import needs_conversion
from tondo.features.language.units.terms import Term, constant_value, convert_to_seconds, with_args

_FACTOR_HINT = (
    "Remove the factor; units are converted automatically. If it has another purpose, apply "
    "it to one operand, as in col('bytes') / 1e6 / elapsed * hours(1)."
)
_MANUAL_CONVERSION_ERROR = Finding(
    "unit-mismatch",
    "has a factor of a million that is read as a manual conversion between seconds and "
    "microseconds, so it does not scale the result",
    f"{_FACTOR_HINT} Or divide by plain seconds: elapsed / 86_400 * 1e6.",
    severity="error",
)
"""A plan refuses this in a new definition. Applied and stored ones must keep their values."""


@dataclass(frozen=True, slots=True)
class ProductConverter:
    """Converts the units of products, using ``convert_factor`` for each factor.

    With ``is_legacy``, a factor of a million can be a manual conversion to microseconds.
    """

    convert_factor: Callable[[Expr], Term]
    findings: Findings
    is_legacy: bool = True

    def convert(self, call: Call) -> Term:
        """Converts a product or quotient as a whole, so the order of factors does not matter."""
        if self.is_legacy and (divisor := self._manually_converted_divisor(call)) is not None:
            if isinstance(divisor, DurationLit):  # with a plain number, all is computed as written
                self.findings.warn(_MANUAL_CONVERSION_ERROR)
            return Term(call, COUNT)
        factors = list(_flatten_factors(call, 1))
        terms = [self.convert_factor(expr) for expr, _ in factors]
        signs = [sign for _, sign in factors]
        if any(term.kind is Kind.PENDING for term in terms):
            return Term(_replace_factors(call, iter(terms)), PENDING)
        terms = without_slope_units(terms, signs)
        if not self.is_legacy:
            terms = _without_manual_units(terms, signs)
        if sum(term.quantity.has_unit for term in terms) < 2:
            return self._convert_pairwise(call, iter(terms))
        unconverted_expr = _replace_factors(call, iter(terms))
        if (duration_quantity := _as_duration(terms, signs)) is not None:
            return Term(unconverted_expr, duration_quantity)
        terms, quantity = self._convert_durations(terms, signs)
        self._add_constant_factors(call, quantity)
        return Term(_replace_factors(call, iter(terms)), quantity, Term(unconverted_expr, UNKNOWN))

    def _manually_converted_divisor(self, call: Call) -> Expr | None:
        """Returns the divisor of a call that converts its units, like ``age / days(1) * 1e6``."""
        if call.op != "mul":
            return None
        for ratio, factor in (call.args, call.args[::-1]):
            if constant_value(factor) == SECOND and isinstance(ratio, Call) and ratio.op == "div":
                seconds, divisor = ratio.args
                # With seconds(1), it could also be a conversion to microseconds.
                is_constant = isinstance(divisor, Lit) and divisor.value != SECOND
                if is_constant and self.convert_factor(divisor).quantity.unit in (0, 1):
                    term = self.convert_factor(seconds)
                    is_seconds = term.expr is seconds and term.quantity.unit == SECOND
                    return divisor if is_seconds else None
        return None

    def _convert_durations(
        self, terms: list[Term], signs: list[int]
    ) -> tuple[list[Term], Quantity]:
        """Converts several durations or rates to one unit, and returns the product's quantity."""
        powers = {
            term: term.quantity.power * sign
            for term, sign in zip(terms, signs, strict=True)
            if term.quantity.has_unit
        }
        durations = [term for term in powers if term.quantity.needs_unit]
        if len({t.quantity.unit for t in durations}) == 1 and not sum(powers[t] for t in durations):
            powers = {term: power for term, power in powers.items() if term not in durations}
        power, units = sum(powers.values()), {term.quantity.unit for term in powers}
        converted_terms = [
            t for t in powers if t.quantity.is_duration and t.quantity.unit == SECOND
        ]
        if needs_conversion([*powers], self.findings):
            converted_terms += [term for term in powers if term.quantity.unit == 1]
            terms, units = [convert_to_seconds(t) if t in powers else t for t in terms], {SECOND}
        elif any(t.quantity.needs_unit for t in powers) and (len(units) > 1 or power < 0):
            self.findings.warn_of_unclear_unit(terms)  # another factor may correct it
            return terms, UNKNOWN
        divisors = [t for t in powers if powers[t] < 0 and isinstance(t.expr, DurationLit)]
        if power < 0 and len(divisors) > 1:
            self.findings.warn(
                Finding(
                    "unit-mismatch",
                    "divides by two durations, so it converts its unit twice",
                    "Divide only by the unit that you want, as in age / days(1).",
                    severity="error",
                )
            )
        if not power:
            correction = float(SECOND) ** -sum(powers[term] for term in converted_terms)
            return terms, COUNT if correction == 1 else Quantity(Kind.RATIO, correction)
        if len(units) > 1:
            return terms, UNKNOWN
        unit = units.pop()
        is_duration = unit < SECOND and any(term.quantity.is_duration for term in powers)
        return terms, raise_to_power(Quantity(Kind.LENGTH, unit, is_duration), power)

    def _convert_pairwise(self, call: Call, factors: Iterator[Term]) -> Term:
        """Converts a product in which at most one factor is a duration or rate."""
        a, b = (
            self._convert_pairwise(nested_call, factors)
            if (nested_call := _nested_product(call, arg)) is not None
            else next(factors)
            for arg in call.args
        )
        sign = 1 if call.op == "mul" else -1
        product = with_args(call, [a, b])
        if sign < 0 and b.quantity.needs_unit and a.kind not in (Kind.CONSTANT, Kind.TIME):
            if b.quantity.unit != MILLISECOND:  # days(7) / 1000 names the other side's unit
                self.findings.warn_of_unclear_unit([a, b])
            return Term(product, UNKNOWN)
        if sign < 0 and a.quantity.needs_unit and b.kind is Kind.UNKNOWN:
            # It is a ratio if the divisor is a length, and else a shorter length.
            self.findings.warn_of_unclear_unit([a, b])
            return Term(product, UNKNOWN)
        if self.is_legacy and _is_correction(a, b, sign):
            return Term(with_args(call, [self._undo_conversion(a), b]), UNKNOWN)
        if self.is_legacy and sign > 0 and _is_correction(b, a, 1):
            return Term(with_args(call, [a, self._undo_conversion(b)]), UNKNOWN)
        if sign < 0 and a.kind is Kind.LENGTH and a.quantity.unit == SECOND:
            self.findings.add_constants([b.expr])
        time_quantity = a.quantity if a.quantity.has_unit else raise_to_power(b.quantity, sign)
        self._add_constant_factors(call, time_quantity)
        quantity = _product_quantity(a, b, sign)
        if (number := constant_value(b.expr)) and quantity == a.quantity:
            divisor = float(number) ** -sign
            if sign < 0 or is_multiple(divisor, 60):
                self.findings.check_divisor(a, divisor)
        return Term(product, quantity)

    def _undo_conversion(self, ratio: Term) -> Term:
        """Reverts a ratio's unit conversion. Raises DefinitionError for a feature reference."""
        if ratio.unconverted is None:
            raise DefinitionError(
                "ambiguous unit conversion: a ratio of time intervals in different units is scaled "
                "by a factor that seems to convert between seconds and microseconds",
                _FACTOR_HINT,
            )
        self.findings.warn(_MANUAL_CONVERSION_ERROR)
        return ratio.unconverted

    def _add_constant_factors(self, call: Call, time_quantity: Quantity) -> None:
        """Records constant factors that may be durations written as plain numbers."""
        if time_quantity.has_unit and time_quantity.unit == SECOND:
            for constant, sign in _constant_factors(call, 1):
                size = abs(constant_value(constant) or 0)
                if sign * time_quantity.power < 0 and is_multiple(size, MINUTE / 2):
                    self.findings.add_constants([constant])
                elif sign * time_quantity.power == 1 and 0 < size < 1e-9 and math.log10(size) % 1:
                    self.findings.warn(
                        Finding(
                            "unit-mismatch",
                            f"scales seconds by {size:.3g}, which looks like a float divided by a "
                            "duration. That drops the unit: write x / days(7) * 0.7, not "
                            "x * (0.7 / days(7)).",
                        )
                    )


def convert_by_ratios(call: Call, convert: Callable[[Expr], Term], findings: Findings) -> Term:
    """Converts a product in which each ratio, such as ``age / days(1)``, is a plain number.

    The result is the same as if each ratio were a feature of its own.
    """
    terms: dict[int, Term] = {}
    factors: list[Expr] = []  # keeps the ids in use
    converter = ProductConverter(lambda factor: terms[id(factor)], findings, is_legacy=False)

    def add_factor(factor: Expr, term: Term) -> Expr:
        factors.append(factor)
        terms[id(factor)] = term
        return factor

    def group(parent: Call, arg: Expr) -> Expr:
        if (nested := _nested_product(parent, arg)) is None:
            return add_factor(arg, convert(arg))
        product = Call(nested.op, tuple(group(nested, each) for each in nested.args))
        parts = [(terms[id(factor)], sign) for factor, sign in _flatten_factors(product, 1)]
        powers = [term.quantity.power * sign for term, sign in parts if _is_convertible(term)]
        if not powers or sum(powers) != 0 or any(term.kind is Kind.PENDING for term, _ in parts):
            return product
        return add_factor(Expr(), converter.convert(product))  # a leaf, so it is not flattened

    return converter.convert(Call(call.op, tuple(group(call, arg) for arg in call.args)))


def _is_convertible(term: Term) -> bool:
    return term.quantity.has_unit and term.quantity.unit in (1, SECOND)


def _without_manual_units(terms: list[Term], signs: Sequence[int]) -> list[Term]:
    """Treats values such as ``age / 3_600`` as plain numbers if the product has a duration.

    Raises DefinitionError if the duration would have to cancel their unit.
    """
    pairs = [
        (term, sign) for term, sign in zip(terms, signs, strict=True) if term.quantity.has_unit
    ]
    scaled = {
        term: term.quantity.power * sign
        for term, sign in pairs
        if not _is_convertible(term) and not term.quantity.needs_unit
    }
    if not scaled or not any(_is_convertible(t) and t.quantity.is_duration for t in terms):
        return terms
    power = sum(term.quantity.power * sign for term, sign in pairs if term not in scaled)
    if power * sum(scaled.values()) < 0:
        raise DefinitionError(
            "ambiguous unit conversion: a time interval or a rate is scaled both by a duration and "
            "by a factor that seems to change its unit",
            "Apply the duration first, as in elapsed / days(1) * 1_000, or remove the factor.",
        )
    return [Term(term.expr, COUNT) if term in scaled else term for term in terms]


def _is_correction(ratio: Term, factor: Term, sign: int) -> bool:
    """Whether a factor manually converts a ratio between seconds and microseconds."""
    scale = float(constant_value(factor.expr) or 1) ** sign
    return ratio.kind is Kind.RATIO and math.isclose(scale, ratio.quantity.unit or 1e6)


def _product_quantity(a: Term, b: Term, sign: int) -> Quantity:
    """Infers the unit of ``a * b ** sign``, where at most one operand has a unit."""
    if a.quantity.has_unit:
        return rescale(a.quantity, 1 / float(constant_value(b.expr) or 1) ** sign)
    if b.quantity.has_unit and sign < 0:
        return raise_to_power(b.quantity, -1)
    if b.quantity.has_unit:
        return rescale(b.quantity, 1 / float(constant_value(a.expr) or 1))
    kinds = {a.kind, b.kind}
    if kinds == {Kind.CONSTANT}:
        return CONSTANT
    return UNKNOWN if Kind.UNKNOWN in kinds else COUNT


def _as_duration(terms: Sequence[Term], signs: Sequence[int]) -> Quantity | None:
    """Infers the unit of a product like ``(t1 - t2) * seconds(1)``; otherwise returns None."""
    if signs == [1, 1]:
        for interval, factor in (terms, terms[::-1]):
            is_second = isinstance(factor.expr, DurationLit) and factor.expr.value == SECOND
            if is_second and factor.quantity.unit == 1 and interval.quantity == SECONDS:
                return factor.quantity
    return None


def _nested_product(call: Call, arg: Expr) -> Call | None:
    """Returns ``arg`` if it is a nested product that can be flattened, otherwise None.

    Products with constant factors are not flattened, because a constant may convert units.
    """
    if not isinstance(arg, Call) or not {call.op, arg.op} <= {"mul", "div"}:
        return None
    return arg if all(constant_value(each) is None for each in (*call.args, *arg.args)) else None


def _signed_args(call: Call, sign: int) -> Iterator[tuple[Expr, int]]:
    return zip(call.args, (sign, sign if call.op == "mul" else -sign), strict=True)


def _flatten_factors(call: Call, sign: int) -> Iterator[tuple[Expr, int]]:
    """Yields a product's factors from left to right, each with its exponent (1 or -1)."""
    for arg, exponent in _signed_args(call, sign):
        yield from (
            _flatten_factors(nested_call, exponent)
            if (nested_call := _nested_product(call, arg)) is not None
            else [(arg, exponent)]
        )


def _constant_factors(expr: Expr, sign: int) -> Iterator[tuple[Expr, int]]:
    """Recursively yields a product's constant factors with their exponents."""
    if isinstance(expr, Call) and expr.op in ("mul", "div", "floordiv"):
        for arg, exponent in _signed_args(expr, sign):
            yield from _constant_factors(arg, exponent)
    elif constant_value(expr) is not None:
        yield expr, sign


def _replace_factors(call: Call, factors: Iterator[Term]) -> Call:
    terms = [
        Term(_replace_factors(nested_call, factors), UNKNOWN)
        if (nested_call := _nested_product(call, a)) is not None
        else next(factors)
        for a in call.args
    ]
    return with_args(call, terms)
