"""Expressions paired with what they measure."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from tondo.features.durations import SECOND
from tondo.features.language.expressions import Call, DurationLit, Expr, Lit
from tondo.features.language.units.quantities import Kind, Quantity


@dataclass(frozen=True, slots=True, eq=False)
class Term:
    """A converted expression, and what it measures.

    A ratio keeps its ``unconverted`` form, in case a factor around it converts the units by hand.
    """

    expr: Expr
    quantity: Quantity
    unconverted: Term | None = None

    @property
    def kind(self) -> Kind:
        """The term's dimension."""
        return self.quantity.kind


def constant_value(expr: Expr) -> float | None:
    """The value of a numeric constant that is not a duration."""
    if type(expr) is Lit and isinstance(expr.value, int | float) and expr.dtype != "time":
        return expr.value
    return None


def with_args(call: Call, terms: Sequence[Term]) -> Call:
    """The call with these arguments; the same object if none has changed."""
    args = tuple(term.expr for term in terms)
    is_same = all(new is old for new, old in zip(args, call.args, strict=True))
    return call if is_same else Call(call.op, args, call.params)


def in_seconds(term: Term) -> Term:
    """Converts a term from microseconds to seconds. Other terms are returned unchanged."""
    if not term.quantity.has_unit or term.quantity.unit != 1:
        return term
    expr, seconds = term.expr, replace(term.quantity, unit=SECOND)
    if isinstance(expr, DurationLit) and isinstance(expr.value, int | float):
        return Term(DurationLit(expr.value / SECOND, "float", SECOND), seconds)
    return Term(Call("div", (expr, Lit(float(SECOND) ** seconds.power, "float"))), seconds)
