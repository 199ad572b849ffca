"""Converts the durations in expressions to the unit of what they are combined with.

The engines know only plain numbers: a difference of times is in seconds, a duration in µs. This
pass works out what each node measures and rewrites the places where the two meet. It changes
nothing else, so other definitions keep their fingerprints, and running it twice is harmless.

An expression is rejected only if it cannot be right. If it is right for some unit of its columns,
it is computed as written and gets a warning.
"""

from tondo.features.language.units.conversion import Units
from tondo.features.language.units.findings import Findings, has_lost_its_unit
from tondo.features.language.units.quantities import (
    Quantity,
    quantity_of_test_value,
    says_microseconds,
)

__all__ = [
    "Findings",
    "Quantity",
    "Units",
    "has_lost_its_unit",
    "quantity_of_test_value",
    "says_microseconds",
]
