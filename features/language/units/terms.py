"""Expressions annotated with their dimension and unit."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from tondo.features.durations import SECOND
from tondo.features.language.expressions import Call, DurationLit, Expr, Lit
from tondo.features.language.units.quantities import Kind, Quantity


@dataclass(frozen=True, slots=True, eq=False)
class Term:
    """A converted expression with its dimension and unit.

    A ratio retains its ``unconverted`` form in case an enclosing expression converts it manually.
    """

    expr: Expr
    quantity: Quantity
    unconverted: Term | None = None

    @property
    def kind(self) -> Kind:
        """The term's dimension."""
        return self.quantity.kind


def constant_value(expr: Expr) -> float | None:
    """Returns a numeric literal's value, or None for durations and other expressions."""
    if type(expr) is Lit and isinstance(expr.value, int | float) and expr.dtype != "time":
        return expr.value
    return None


def with_args(call: Call, terms: Sequence[Term]) -> Call:
    """Returns a copy of a call with new arguments, or the original if they are unchanged."""
    args = tuple(term.expr for term in terms)
    is_unchanged = all(new is old for new, old in zip(args, call.args, strict=True))
    return call if is_unchanged else Call(call.op, args, call.params)


def convert_to_seconds(term: Term) -> Term:
    """Converts a term from microseconds to seconds. Other terms are returned unchanged."""
    if not term.quantity.has_unit or term.quantity.unit != 1:
        return term
    expr, seconds = term.expr, replace(term.quantity, unit=SECOND)
    if isinstance(expr, DurationLit) and isinstance(expr.value, int | float):
        return Term(DurationLit(expr.value / SECOND, "float", SECOND), seconds)
    return Term(Call("div", (expr, Lit(float(SECOND) ** seconds.power, "float"))), seconds)
