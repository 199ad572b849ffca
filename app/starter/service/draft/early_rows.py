"""Warns about linked rows whose timestamps may be too early, such as from a wrong time zone."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.leaks import LeakageSample
from tondo.app.starter.service.draft.measures import take_rows, to_floats
from tondo.app.starter.service.draft.prior_events import PriorEvents
from tondo.app.starter.service.draft.tables import DraftColumn, Table
from tondo.features.durations import DAY, HOUR, MINUTE

_PERIODS = {"minute": MINUTE, "hour": HOUR, "day": DAY, "week": 7 * DAY}
_MIN_EXPLAINED_VARIANCE, _NOISE_TERM = 0.02, 30
"""The explained variance must exceed a fixed minimum plus a noise term divided by row count."""


def recent_row_note(
    table: str, columns: Sequence[DraftColumn], prior_events: PriorEvents, evidence: LeakageSample
) -> str:
    """Warns if rows just before a prediction are far more predictive than older rows."""

    def explained_variance(start: int, end: int) -> float:
        counts = prior_events.count(start, end)
        rows = np.where(counts > 0, prior_events.latest(end), -1)
        return max(
            map(
                evidence.variance_explained_by,
                [counts, *(to_floats(take_rows(c, rows)) for c in columns)],
            )
        )

    threshold = _MIN_EXPLAINED_VARIANCE + _NOISE_TERM / len(evidence.rows)
    for period, length in _PERIODS.items():
        if (recent_r2 := explained_variance(-length, 0)) <= threshold:
            continue
        if recent_r2 > threshold + 4 * (earlier_r2 := explained_variance(-2 * length, -length)):
            return (
                f"Check: rows in {table} from the last {period} explain {recent_r2:.0%} of the "
                f"outcome, compared with {max(earlier_r2, 0):.0%} for the preceding {period}. If "
                "their timestamps are rounded down, backdated or in another zone, the score is "
                "too high: use each row's arrival time instead."
            )
    return ""


def mixed_zone_notes(timed_tables: Sequence[Table]) -> Iterator[str]:
    """Warns if UTC was assumed for some tables while others have explicit time zones."""
    naive_tables = [table.name for table in timed_tables if table.zone]
    aware_tables = [
        table.name for table in timed_tables if not table.zone and table.format.zone is None
    ]
    if naive_tables and aware_tables:
        yield (
            f"Check: timestamps in {', '.join(naive_tables)} have no time zone, unlike those in "
            f"{', '.join(aware_tables)}, and are read as UTC. If they are local, events may be "
            "out of order. Specify the time zone, as in --times America/Los_Angeles."
        )
