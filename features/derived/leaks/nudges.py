"""Changes the last bits of an input's floats, to show which results are rounding ties.

A window adds its terms in an order that depends on the extent of its input, so a rounded mean can
differ although every rerun agrees. Opposite nudges move such a value to either side of the tie,
whereas they do not reproduce a value that needs other rows.
"""

from __future__ import annotations

from dataclasses import dataclass

from tondo.features.derived.connection import quote
from tondo.features.derived.leaks.tables import columns_of, write_variants
from tondo.features.derived.recomputation import RowFiles

_NUDGE = 1e-12


@dataclass(frozen=True, slots=True)
class NudgedResults:
    """The results of opposite nudges, and the columns that may hold ties."""

    up: RowFiles
    down: RowFiles
    columns: frozenset[str]


def write_nudged(input: RowFiles, folder: str) -> list[RowFiles]:
    """Writes the input with slightly larger floats, and with slightly smaller ones."""
    queries = []
    for sign in "+-":
        # Sums of whole numbers and halves are exact. The factor varies so that ratios move too.
        values = (
            f"""if(isfinite({name}) AND {name} % 0.0625 != 0,
            {name} * (1 {sign} {_NUDGE:e} * (1 + hash({name}) % 1024 / 256)), {name}) AS {name}"""
            for name in map(quote, columns_of(input.source, "float"))
        )
        queries.append(f"SELECT * REPLACE ({', '.join(values)}) FROM input")
    return write_variants(input, queries, folder)
