"""Tracks how far the leak check covers a table's rows, from one run to the next."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Literal

from tondo.features.derived.leaks.report import LeakReport
from tondo.features.derived.ranges import Ranges

CheckStatus = Literal["passed", "deferred", "inconclusive", "skipped"]
_MAX_ATTEMPTS = 5
"""Each attempt adds days to the next run, whose cost must not grow forever."""


@dataclass(frozen=True, slots=True)
class CheckState:
    """The leak check's result for all of a table's rows.

    Attributes:
        status: ``deferred`` if the newest rows had no later input to be compared with, which is
            normal for a small run. Readers are warned if it is ``inconclusive`` or ``skipped``.
        days: The days that the next run computes and checks again.
        attempts: The number of runs that could not check those days.
    """

    status: CheckStatus
    days: Ranges = ()
    attempts: int = 0

    def after_run(
        self, report: LeakReport | None, days: Ranges | None, added_rows: int
    ) -> CheckState:
        """Returns the state after a run of ``days`` (None for all), which include ``self.days``."""
        if report is None:
            return CheckState("skipped")
        needs_full_run = self.status in ("inconclusive", "skipped") and not self.days
        if needs_full_run and days is not None:
            return self
        if report.status == "passed":
            return CheckState("passed")
        if not (added_rows or report.has_failures):
            return self
        if days is None or self.attempts >= _MAX_ATTEMPTS:
            return CheckState("inconclusive")
        is_suspect = report.has_failures or self.status == "inconclusive"
        return CheckState("inconclusive" if is_suspect else "deferred", days, self.attempts + 1)
