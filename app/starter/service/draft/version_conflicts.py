"""Warns about expired or overlapping validity periods."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

import numpy as np

from tondo.app.starter.service.draft.event_times import Validity
from tondo.app.starter.service.draft.measures import key_codes, numbers
from tondo.app.starter.service.draft.tables import Table
from tondo.features.durations import DAY
from tondo.training.package.arrays import Floats


def expiry_note(table: str, end: str, overdue: Floats) -> str:
    """Returns a warning if rows use expired versions, or "". ``overdue`` is µs since expiry."""
    is_expired = overdue >= DAY  # the last day may be included
    if not is_expired.any():
        return ""
    return (
        f"Check: {100 * is_expired.mean():.3g}% of the rows get values of {table} whose {end} has "
        "passed, as a version applies until the next one starts. To end it, add a row with empty "
        f"values that begins at its {end}, and run init again."
    )


def version_conflict_notes(table: Table, keys: Sequence[str], period: Validity) -> Iterator[str]:
    """Warns about validity periods that share a start time, are nested or overlap."""
    codes, starts = key_codes(table, keys), numbers(table.columns[period.start])
    ends = np.nan_to_num(numbers(table.columns[period.end]), nan=np.inf)
    order = np.lexsort((starts, codes))
    before, after = order[:-1], order[1:]
    is_pair = (codes[before] == codes[after]) & (codes[after] >= 0)
    is_tied = is_pair & (starts[before] == starts[after])
    if count := int(is_tied.sum()):
        yield (
            f"Check: {count:,} of the versions in {table.name} have the {' and '.join(keys)} and "
            f"{period.start} of another. Features then take the larger value, even a superseded "
            "one: keep only the valid version in the file."
        )
    if count := int((is_pair & ~is_tied & (ends[after] < ends[before])).sum()):
        yield (
            f"Check: {count:,} of the versions in {table.name} end within an earlier one, but "
            "features keep their values. Add a row that starts when the earlier version resumes."
        )
    overlaps = (ends[before] > starts[after] + DAY) & (ends[after] >= ends[before])
    if count := int((is_pair & ~is_tied & overlaps).sum()):
        yield (
            f"Check: {count:,} of the versions in {table.name} overlap an earlier version, "
            "but the model reads only the latest. If they are separate things, such as "
            f"subscriptions, remove {period.end} from the file: they are then counted as events."
        )
