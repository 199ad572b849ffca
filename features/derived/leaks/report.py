"""The outcomes of the leak check."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from tondo.features.errors import BadInput


class LeakFound(BadInput):
    """A derived row depends on input rows that became available after it."""


class NotDeterministic(BadInput):
    """A derived table's code returns different results for the same input rows."""


class LookbackTooShort(BadInput):
    """A derived row depends on input rows beyond the declared lookback."""


@dataclass(frozen=True, slots=True)
class LeakReport:
    """The result of a check that found no reason to refuse the table.

    Attributes:
        status: ``inconclusive`` if too little could be compared; a note says why.
        cuts: The past times (µs) at which the table was recomputed.
        rows_compared: The largest number of rows that were compared at one cut.
        notes: Differences that were tolerated, and cuts that were skipped.
        has_failures: Whether the code failed on a part of the inputs.
    """

    status: Literal["passed", "inconclusive"]
    cuts: tuple[int, ...] = ()
    rows_compared: int = 0
    notes: tuple[str, ...] = ()
    has_failures: bool = False

    @property
    def summary(self) -> str:
        """The result in one line, without the notes."""
        if self.status == "inconclusive":
            return "leak check inconclusive"
        rows = "1 row" if self.rows_compared == 1 else f"{self.rows_compared:,} rows"
        times = "1 past time" if len(self.cuts) == 1 else f"{len(self.cuts)} past times"
        return f"leak check passed: compared {rows} at {times}"
