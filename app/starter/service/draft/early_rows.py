"""Points out linked rows that may count before they happened, as those in another zone do."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.leaks import Evidence
from tondo.app.starter.service.draft.measures import numbers, take
from tondo.app.starter.service.draft.past import Past
from tondo.app.starter.service.draft.tables import Column, Table
from tondo.features.durations import DAY, HOUR, MINUTE

_PERIODS = {"minute": MINUTE, "hour": HOUR, "day": DAY, "week": 7 * DAY}
_NOTICEABLE, _CHANCE = 0.02, 30
"""A share of the outcome, and what divided by the number of rows is more than chance explains."""


def recent_row_note(table: str, columns: Sequence[Column], past: Past, evidence: Evidence) -> str:
    """A warning if the rows just before a prediction say far more than those before them."""

    def explained(start: int, end: int) -> float:
        counts = past.count(start, end)
        rows = np.where(counts > 0, past.latest(end), -1)
        return max(map(evidence.explained, [counts, *(numbers(take(c, rows)) for c in columns)]))

    limit = _NOTICEABLE + _CHANCE / len(evidence.rows)
    for period, length in _PERIODS.items():
        if (recent := explained(-length, 0)) <= limit:
            continue
        if recent > limit + 4 * (earlier := explained(-2 * length, -length)):
            return (
                f"Check: the rows of {table} from the last {period} explain {recent:.0%} of the "
                f"outcome, and those from the {period} before {max(earlier, 0):.0%}. If their "
                "times are rounded down, backdated or in another zone, the score is too high: "
                "store when each row became known."
            )
    return ""


def mixed_zone_notes(timed: Sequence[Table]) -> Iterator[str]:
    """A warning if UTC was assumed for some tables, while others state their zone."""
    assumed = [table.name for table in timed if table.zone]
    stated = [table.name for table in timed if not table.zone and table.format.zone is None]
    if assumed and stated:
        yield (
            f"Check: the times of {', '.join(assumed)} have no zone, unlike those of "
            f"{', '.join(stated)}, and are taken as UTC. If they are local, later rows may count "
            "as earlier ones: name their zone, as in --times America/Los_Angeles."
        )
