"""Warns about expired or overlapping validity periods."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.event_times import ValidityPeriod
from tondo.app.starter.service.draft.measures import key_codes, to_floats
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY
from tondo.training.package.arrays import Floats


def expiry_note(table: str, end: str, overdue_us: Floats) -> str:
    """Returns a warning if rows use expired versions, or "". ``overdue_us`` is µs since expiry."""
    is_expired = overdue_us >= DAY  # the last day may be included
    if not is_expired.any():
        return ""
    return (
        f"Check: {100 * is_expired.mean():.3g}% of the rows use a version in {table} whose {end} "
        "has passed, because a version applies until the next one starts. To expire a version, add "
        f"a row with empty values that starts at its {end}, and run init again."
    )


def version_conflict_notes(
    table: Table, keys: Sequence[str], period: ValidityPeriod
) -> Iterator[str]:
    """Warns about validity periods that share a start time, are nested or overlap."""
    codes, starts = key_codes(table, keys), to_floats(table.columns[period.start])
    ends = np.nan_to_num(to_floats(table.columns[period.end]), nan=np.inf)
    order = np.lexsort((starts, codes))
    previous_rows, next_rows = order[:-1], order[1:]
    is_same_key = (codes[previous_rows] == codes[next_rows]) & (codes[next_rows] >= 0)
    is_tied = is_same_key & (starts[previous_rows] == starts[next_rows])
    if count := int(is_tied.sum()):
        yield (
            f"Check: {count:,} of the versions in {table.name} have the same {' and '.join(keys)} "
            f"and {period.start} as another version. Features then use the larger value, even if "
            "it was superseded: keep only the valid version in the file."
        )
    if count := int((is_same_key & ~is_tied & (ends[next_rows] < ends[previous_rows])).sum()):
        yield (
            f"Check: {count:,} of the versions in {table.name} are nested within an earlier "
            "version, and their values are still used after they expire. Add a row that starts "
            "when the earlier version resumes."
        )
    is_overlapping = (ends[previous_rows] > starts[next_rows] + DAY) & (
        ends[next_rows] >= ends[previous_rows]
    )
    if count := int((is_same_key & ~is_tied & is_overlapping).sum()):
        yield (
            f"Check: {count:,} of the versions in {table.name} overlap an earlier version, "
            "but the model reads only the latest. If they are separate items, such as "
            f"subscriptions, remove {period.end} from the file: they are then counted as events."
        )
