"""Checks a materialization before it is published, without reading all of a large table.

The search for conflicts and ties costs as much as a full load, and runs in one process. Ingestion
has already done it for each file, and joins do it for the whole table.
"""

from __future__ import annotations

import sys
from bisect import bisect_left
from collections.abc import Sequence

from tondo.app.data.features.service.derived_state import derived_table_warnings
from tondo.app.data.features.service.expired_rows import expired_view_warnings
from tondo.app.data.features.service.newest_events import NewestEvents
from tondo.app.data.features.service.old_data import stale_data_warnings
from tondo.app.installation.compose import Platform
from tondo.app.times import format_time
from tondo.features.definitions.views import FeatureView
from tondo.features.durations import DAY
from tondo.features.findings import Finding
from tondo.features.offline.checks.stored_review import stored_data_remarks
from tondo.features.offline.checks.text_constants import view_constant_remarks
from tondo.features.offline.lake import Condition, with_manifest_cache
from tondo.features.offline.tables.maintenance import ColumnSpan, MaintainedLake
from tondo.features.online.materialize import MaterializeOutcome

_SMALL_TABLE_ROWS = 50_000
"""Up to this size, even a refresh checks the whole table."""
_FULL_LOAD_ROWS = 1_000_000


def review_outcome(
    platform: Platform, view: FeatureView, outcome: MaterializeOutcome, cutoff: int
) -> list[Finding]:
    """Returns the findings about a view's new version, and about the rows that it was made from."""
    lake, version = with_manifest_cache(platform.lake()), outcome.version
    events = NewestEvents(platform.home.run / "newest-events", lambda: lake)
    base = None if outcome.updated_keys is None else platform.online().versions(version.view)[0]
    # An external table is checked by reading it, which may cost more than the refresh.
    is_external_refresh, is_unchanged = view.source.at is not None and base is not None, False
    if base and is_external_refresh and not outcome.updated_keys:
        events.carry_over(base, version)
        is_unchanged = base.snapshot == version.snapshot
    return [
        *stale_data_warnings(platform.library(), view, events, version, platform.clock.now()),
        *outcome.remarks,
        *([] if is_unchanged else review_stored_rows(view, lake, base.cut if base else None)),
        *expired_view_warnings(platform, view, cutoff),
        *derived_table_warnings(platform, [view.source], {}),
        *([] if is_external_refresh else view_constant_remarks(view, lake)),
    ]


def review_stored_rows(
    view: FeatureView, lake: MaintainedLake, base_cut: int | None
) -> list[Finding]:
    """Returns warnings. ``base_cut`` (UTC µs) is the previous cut, or None after a full load."""
    source, table = view.source, view.source.table
    max_rows = _FULL_LOAD_ROWS if base_cut is None else _SMALL_TABLE_ROWS
    if source.at is not None and base_cut is not None:
        # A nightly job writes rows that are up to a day older than the previous cut.
        recent = [Condition(source.external_part.available_at, ">=", base_cut - DAY)]
        return list(stored_data_remarks([view], lake, ranges={source.name: recent}))
    if source.at is not None or lake.describe(table).rows <= max_rows:
        return list(stored_data_remarks([view], lake))
    if base_cut is not None:
        return list(stored_data_remarks([view], lake, since={table: base_cut}))
    start = _start_of_newest_rows(lake.spans(table, source.available_at), max_rows)
    if start is None:
        return list(stored_data_remarks([view], lake))
    return [
        *stored_data_remarks([view], lake, since={table: start}),
        Finding(
            "unchecked",
            f"{table} is large, so only the rows available since {format_time(start)} were checked "
            "for conflicting ids and ties. A join checks all rows",
            subject=source.name,
        ),
    ]


def _start_of_newest_rows(spans: Sequence[ColumnSpan], row_count: int) -> int | None:
    """Estimates when the newest ``row_count`` rows begin. Returns None if that is all rows."""

    def has_too_few_rows(time: int) -> bool:
        fractions = ((s.most + 1 - time) / (s.most + 1 - s.least) for s in spans)
        rows = (s.rows * min(1, max(0, f)) for s, f in zip(spans, fractions, strict=True))
        return sum(rows) < row_count

    first, last = min(span.least for span in spans), max(span.most for span in spans)
    if last - first >= sys.maxsize:  # a file has no statistics
        return None
    start = first + bisect_left(range(first, last + 1), True, key=has_too_few_rows) - 1
    return start if start > first else None
