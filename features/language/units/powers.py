"""Rules for constants that are powers of a duration, such as ``minutes(30) ** 2``."""

from __future__ import annotations

from collections.abc import Callable

from tondo.features.durations import SECOND, is_multiple
from tondo.features.errors import DefinitionError
from tondo.features.language.expressions import Call, DurationLit, Expr, walk
from tondo.features.language.units.terms import Term, constant_value


def check_legacy_powers(expr: Expr, convert: Callable[[Expr], Term]) -> None:
    """Raises DefinitionError if seconds meet a new power of a duration that stays in µs.

    Converting it would change the fingerprints of features that are right in microseconds.
    """
    calls = [node for node in walk(expr) if isinstance(node, Call)]
    numbers = [abs(constant_value(arg) or 1) for call in calls for arg in call.args]
    if any(is_multiple(max(number, 1 / number), SECOND) for number in numbers):
        return  # it may be converted by hand
    for call in calls:
        has_power = any(isinstance(a, DurationLit) and a.as_power is not None for a in call.args)
        if has_power and any(_is_in_seconds(convert(arg)) for arg in call.args):
            raise DefinitionError(
                "a constant cannot be a number divided by a duration or a product of durations",
                "Apply each duration to the expression, as in x / hours(1) / hours(1), or write "
                "lit(hours(1)) ** 2.",
            )


def _is_in_seconds(term: Term) -> bool:
    return term.quantity.has_unit and term.quantity.unit == SECOND
