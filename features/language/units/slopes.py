"""Rules for products with a slope against time, which is per day."""

from __future__ import annotations

from collections.abc import Sequence

from tondo.features.durations import DAY, SECOND
from tondo.features.errors import DefinitionError
from tondo.features.language.units.quantities import UNKNOWN
from tondo.features.language.units.terms import Term


def without_slope_units(terms: list[Term], signs: Sequence[int]) -> list[Term]:
    """Treats slopes per day as plain numbers, so that the other factors' units can cancel.

    Raises DefinitionError if they do not. Converting them instead would silently break a manual
    conversion, as in ``slope * elapsed / 86_400``.
    """
    slopes = [term.quantity for term in terms if term.quantity.is_per_day]
    durations = [
        (term.quantity, term.quantity.power * sign)
        for term, sign in zip(terms, signs, strict=True)
        if term.quantity.has_unit and not term.quantity.is_per_day and term.quantity.unit != DAY
    ]
    if not slopes or not durations:
        return terms
    total_power = sum(power for _, power in durations)
    if all(slope.unit in (1, SECOND) for slope in slopes):
        # The slope of a duration can be divided by another one, as in slope(wait, at) / hours(1).
        if total_power <= 0 and not any(q.is_duration and power > 0 for q, power in durations):
            return terms
    elif not total_power or _converts_days(terms, signs):
        return [Term(term.expr, UNKNOWN) if term.quantity.is_per_day else term for term in terms]
    raise DefinitionError(
        "a slope against time is per day, so it cannot be combined with a duration",
        "Use a number of days, as in slope(y, time) * 7 or slope(y, time) * (elapsed / days(1)).",
    )


def _converts_days(terms: Sequence[Term], signs: Sequence[int]) -> bool:
    """Whether a number of days becomes a duration, as in ``stock / slope * days(1)``."""
    factors = [(t.quantity, s) for t, s in zip(terms, signs, strict=True) if t.quantity.has_unit]
    powers = [quantity.power * sign for quantity, sign in factors]
    return powers == [1, 1] and any(quantity.is_duration for quantity, _ in factors)
