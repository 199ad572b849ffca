"""The unit of an aggregation's result."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from tondo.features.durations import DAY
from tondo.features.language.aggregation_kinds import KINDS
from tondo.features.language.units.quantities import (
    COUNT,
    PENDING,
    UNKNOWN,
    Kind,
    Quantity,
    raise_to_power,
)

_DAYS = Quantity(Kind.LENGTH, DAY)


def aggregated_quantity(kind: str, inputs: Sequence[Quantity]) -> Quantity:
    """Returns what an aggregation measures, given what its inputs measure."""
    if KINDS[kind].is_count or KINDS[kind].has_no_unit:
        return COUNT
    if kind == "variance":
        return raise_to_power(inputs[0], 2)
    if kind == "cov" and any(each.kind is Kind.TIME for each in inputs):
        return PENDING  # type checking rejects it
    if kind in ("slope", "cov"):
        quantity = product_quantity(inputs[0], inputs[1], -1 if kind == "slope" else 1)
        return replace(quantity, is_per_day=inputs[1].kind is Kind.TIME)
    return inputs[0] if KINDS[kind].keeps_unit else UNKNOWN


def product_quantity(y: Quantity, x: Quantity, power: int) -> Quantity:
    """Returns the quantity of ``y · x**power``. A time counts as a number of days."""
    if Kind.PENDING in (y.kind, x.kind):
        return PENDING
    if not y.has_unit:
        return raise_to_power(_DAYS if x.kind is Kind.TIME else x, power)
    if not x.has_unit:
        return y
    if x.unit != y.unit:
        return UNKNOWN
    base = replace(y, power=1, is_duration=x.is_duration or y.is_duration)
    return raise_to_power(base, y.power + x.power * power)
