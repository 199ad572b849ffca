"""Finds backfilled rows: loaded after a version was built, but available before its cut."""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import dataclass

import numpy as np
import pyarrow as pa

from tondo.features.definitions.joined import join_plan
from tondo.features.definitions.plan import ViewPlan
from tondo.features.offline.lake import OFFSET_COLUMN, Condition, Lake
from tondo.features.offline.tables.added_rows import AddedRows, NotAppendOnly
from tondo.features.offline.tables.lake_events import LakeEvents
from tondo.features.offline.tables.row_digests import Words, row_digests


@dataclass(frozen=True, slots=True, eq=False)
class Backfill:
    """Rows that a version lacks, as sorted digests of their ``columns``."""

    columns: list[str]
    digests: Words

    def remove_from(self, events: pa.Table) -> pa.Table:
        """Removes one equal event for each row, so a row loaded twice still counts once."""
        if not events.num_rows:
            return events
        digests = _digests(events.select(self.columns))
        order = np.argsort(digests)
        digests = digests[order]
        copies = self.digests.searchsorted(digests, "right") - self.digests.searchsorted(digests)
        ranks = np.arange(len(digests)) - digests.searchsorted(digests)
        return events.take(np.sort(order[ranks >= copies]))


def find_backfill(view: ViewPlan, lake: Lake, snapshot: int, cut: int) -> Backfill | None:
    """Returns the rows available before ``cut`` (UTC µs) that were loaded after ``snapshot``.

    Returns None if there are none, or if they cannot be told because rows were also removed.
    """
    source = view.view.source
    columns = [
        field.name
        for field in lake.describe(source.table).schema
        if field.name in (*view.source_columns, OFFSET_COLUMN) and not pa.types.is_map(field.type)
    ]
    before_cut = [Condition(source.available_at, "<", cut)]
    with ExitStack() as pins:
        added_rows = AddedRows(lake, source.table, columns, before_cut, pins)
        try:
            readers = added_rows.between(snapshot, LakeEvents(lake, source.table).latest())
        except NotAppendOnly:
            return None
        # A streamed event that the tail lacks is a bug, which must remain a mismatch.
        loaded = (rows.filter(rows[OFFSET_COLUMN].is_null()) for read in readers for rows in read())
        digests = [_digests(rows.select(columns)) for rows in loaded if rows.num_rows]
    return Backfill(columns, np.sort(np.concatenate(digests))) if digests else None


def _digests(rows: pa.Table) -> Words:
    return np.asarray(row_digests([column.combine_chunks() for column in rows.columns])[0])


def with_joined_views(view: ViewPlan) -> tuple[ViewPlan, ...]:
    """Returns a view, followed by those that provide its joined columns."""
    plan = join_plan(view.view.source, view.source_columns)
    return (view, *(plan.views if plan else ()))
