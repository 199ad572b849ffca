"""The outcomes of the leak check."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from tondo.features.errors import BadInput
from tondo.features.findings import Finding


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
        has_unverified_lookback: Whether rows beyond the lookback may matter; a note says why.
    """

    status: Literal["passed", "inconclusive"]
    cuts: tuple[int, ...] = ()
    rows_compared: int = 0
    notes: tuple[Finding, ...] = ()
    has_failures: bool = False
    has_unverified_lookback: bool = False

    @property
    def summary(self) -> str:
        """The result in one line, without the notes."""
        if self.status == "inconclusive":
            return "leak check inconclusive"
        times = f"{len(self.cuts)} sampled past time{'' if len(self.cuts) == 1 else 's'}"
        caveat = "; lookback not verified" if self.has_unverified_lookback else ""
        return f"leak check passed: no leak found at {times}{caveat}"
