"""Tracks how far the leak check covers a table's rows, from one run to the next."""

from __future__ import annotations

from tondo.features.derived.leaks.report import LeakReport
from tondo.features.offline.tables.derived_state import CheckState
from tondo.features.values.time_ranges import Ranges

_MAX_ATTEMPTS = 5
"""Each attempt adds days to the next run, whose cost must not grow forever."""


def state_after_run(
    state: CheckState, report: LeakReport | None, days: Ranges | None, added_rows: int
) -> CheckState:
    """Returns the state after a run of ``days`` (None for all), which include ``state.days``."""
    if report is None:
        return CheckState("skipped")
    needs_full_run = state.status in ("inconclusive", "skipped") and not state.days
    if needs_full_run and days is not None:
        return state
    if report.status == "passed":
        return CheckState("passed")
    if not (added_rows or report.has_failures):
        return state
    if days is None or state.attempts >= _MAX_ATTEMPTS:
        return CheckState("inconclusive")
    is_suspect = report.has_failures or state.status == "inconclusive"
    return CheckState("inconclusive" if is_suspect else "deferred", days, state.attempts + 1)
