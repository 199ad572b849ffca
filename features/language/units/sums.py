"""Unit conversion for sums, comparisons and conditional branches."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tondo.features.durations import CALENDAR_SPAN, MILLISECOND, SECOND
from tondo.features.errors import DefinitionError
from tondo.features.findings import Finding
from tondo.features.language.expressions import Call, DurationLit, Expr, Lit
from tondo.features.language.units.findings import RATE_HINT, Findings, unit_mismatch_error
from tondo.features.language.units.quantities import (
    CONSTANT,
    PENDING,
    SECONDS,
    TIME,
    UNKNOWN,
    Kind,
    Quantity,
)
from tondo.features.language.units.terms import Term, convert_to_seconds, with_args


def unify_units(terms: list[Term], findings: Findings) -> tuple[list[Term], Quantity]:
    """Converts terms to a common unit and returns them with their quantity.

    Raises DefinitionError if the units are incompatible.
    """
    kinds = {term.kind for term in terms} - {Kind.CONSTANT}
    if Kind.TIME in kinds:
        return terms, TIME  # type checking rejects times that are mixed with numbers
    if Kind.PENDING in kinds:
        return terms, PENDING
    durations = [term.quantity for term in terms if term.quantity.has_unit]
    units, powers = {q.unit for q in durations}, {q.power for q in durations}
    if any(unit >= SECOND for unit in units) and any(is_rate_constant(t.expr) for t in terms):
        raise DefinitionError(
            "a constant cannot be a number divided by a duration or a product of durations",
            RATE_HINT,
        )
    if any(duration.needs_unit for duration in durations):
        has_plain_number = not kinds <= {Kind.LENGTH, Kind.POWER}
        if has_plain_number and units == {MILLISECOND}:
            return terms, UNKNOWN  # days(7) / 1000 names the other side's unit
        if len(powers) > 1:
            raise unit_mismatch_error(terms)
        if len(units) == 1 and not has_plain_number:
            return terms, replace(durations[0], is_duration=True)
        # hours(1) / 1000 may be 3.6 seconds in microseconds.
        if all(duration.unit == 1 or duration.needs_unit for duration in durations):
            findings.warn_of_unclear_unit(terms)
            return terms, UNKNOWN
        if has_plain_number or units != {1, SECOND}:
            raise unit_mismatch_error(terms)
    if len(powers) > 1:
        return terms, UNKNOWN
    if needs_conversion(terms, findings):
        terms, units = [convert_to_seconds(term) for term in terms], {SECOND}
    if units == {SECOND} and powers == {1}:
        findings.add_constants([term.expr for term in terms])
    if len(units) == 1:
        return terms, replace(durations[0], unit=units.pop(), is_duration=False)
    if not kinds:
        return terms, CONSTANT
    if len(kinds) > 1 or units:
        return terms, UNKNOWN
    quantities = {term.quantity for term in terms} - {CONSTANT}
    return terms, quantities.pop() if len(quantities) == 1 else Quantity(kinds.pop())


def is_rate_constant(expr: Expr) -> bool:
    """Whether the expression is a constant such as ``100 / hours(1)``."""
    return isinstance(expr, DurationLit) and not expr.unit


def needs_conversion(terms: Sequence[Term], findings: Findings) -> bool:
    """Whether the terms mix a duration in microseconds with a value in seconds."""
    quantities = [term.quantity for term in terms if term.quantity.has_unit]
    if {quantity.unit for quantity in quantities} != {1, SECOND}:
        return False
    if any(quantity.needs_unit for quantity in quantities):
        return True
    # A name alone does not justify converting a value: sales_us may mean US sales.
    findings.warn(
        Finding(
            "unit-mismatch",
            "combines seconds with a value that seems to be in microseconds",
            "If so, the results are wrong: divide that value by 1e6.",
        )
    )
    return False


def add_to_time(call: Call, left: Term, right: Term) -> Term:
    """Converts units in timestamp arithmetic. The result is seconds or a shifted timestamp."""
    time_term, other_term = (left, right) if left.kind is Kind.TIME else (right, left)
    unconverted_call = with_args(call, [left, right])
    if call.op == "sub" and (other_term.kind is Kind.TIME or time_term is right):
        return Term(unconverted_call, SECONDS)
    if other_term.kind is Kind.PENDING:
        return Term(unconverted_call, SECONDS if call.op == "sub" else PENDING)
    if other_term.kind is not Kind.LENGTH:
        return Term(unconverted_call, TIME)  # type checking rejects it
    if other_term.quantity.unit not in (1, SECOND):
        raise unit_mismatch_error([other_term])
    duration = other_term.expr.value if isinstance(other_term.expr, DurationLit) else None
    if (
        isinstance(duration, int | float)
        and abs(duration * other_term.quantity.unit) > CALENDAR_SPAN
    ):
        raise DefinitionError(
            "the shifted timestamp would be outside the years 1 to 9999",
            "Use a shorter duration. days() takes a number of days, as in days(7).",
        )
    shifted_time = Call(call.op, (time_term.expr.cast(int), _to_integer_microseconds(other_term)))
    return Term(shifted_time.cast("time"), TIME)


def _to_integer_microseconds(duration: Term) -> Expr:
    expr, unit = duration.expr, duration.quantity.unit
    if isinstance(expr, Lit) and expr.dtype == "int" and unit == 1:
        return expr
    if unit != 1:
        expr = Call("mul", (expr, Lit(float(unit), "float")))
    return Call("add", (expr, Lit(0.5, "float"))).floor().cast(int)
