"""Lake maintenance: expires old rows and snapshots, and compacts small files."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple, Protocol

from tondo.features.durations import DAY
from tondo.features.errors import Conflict
from tondo.features.offline.lake import (
    MARK_PREFIX,
    ArrowRows,
    CommitCheck,
    Condition,
    Lake,
    SnapshotHistory,
    StepCallback,
)
from tondo.features.offline.tables.footprint import Footprint

EXPIRED = f"{MARK_PREFIX}expired"
"""The summary key for the event time (UTC µs) before which rows were deleted; empty if none."""
_DAY_TAG_PATTERN = re.compile(r"\d{4}-\d\d-\d\d")


@dataclass(frozen=True, slots=True)
class Retention:
    """Retention periods for superseded snapshots, in µs.

    ``snapshots`` applies to every snapshot. ``days`` applies to end-of-day snapshots, and starts at
    the last UTC midnight at which the snapshot was current.
    """

    snapshots: int
    days: int


@dataclass(frozen=True, slots=True)
class RetentionPlan:
    """The tags to set (with their snapshot ids), tags to remove, and snapshots to expire."""

    tags: Mapping[str, int] = field(default_factory=dict)
    untag: frozenset[str] = frozenset()
    gone: frozenset[int] = frozenset()

    def __bool__(self) -> bool:
        return bool(self.tags or self.untag or self.gone)


def plan_retention(
    history: SnapshotHistory, retention: Retention, pinned_ids: Collection[int], now: int
) -> RetentionPlan:
    """Determines which snapshots to tag, untag and expire at ``now`` (UTC µs).

    The latest snapshot, pinned snapshots and snapshots with custom tags never expire.
    """
    day_tags = {}
    for snapshot in history.snapshots:
        last_midnight = (now if snapshot.until is None else snapshot.until) // DAY * DAY
        if snapshot.at < last_midnight and now < last_midnight + retention.days:
            day_tags[format_day_tag(snapshot.at)] = snapshot.id
    tags = {tag: snapshot.id for snapshot in history.snapshots for tag in snapshot.tags}
    stale_tags = frozenset(
        tag for tag in tags if _DAY_TAG_PATTERN.fullmatch(tag) and tag not in day_tags
    )
    retained_ids = {
        *pinned_ids,
        *day_tags.values(),
        *(id for tag, id in tags.items() if tag not in stale_tags),
    }
    expired_ids = frozenset(
        snapshot.id
        for snapshot in history.snapshots
        if snapshot.until is not None
        and snapshot.until + retention.snapshots <= now
        and snapshot.id not in retained_ids
    )
    return RetentionPlan(
        {t: id for t, id in day_tags.items() if tags.get(t) != id}, stale_tags, expired_ids
    )


def format_day_tag(timestamp: int) -> str:
    """Formats a timestamp (UTC µs) as YYYY-MM-DD, the format of daily snapshot tags."""
    return f"{datetime.fromtimestamp(timestamp // DAY * 86_400, UTC):%Y-%m-%d}"


@dataclass(frozen=True, slots=True)
class ReplaceResult:
    """The new snapshot id (None if nothing changed) and the number of rows removed."""

    snapshot: int | None
    removed: int


@dataclass(frozen=True, slots=True)
class CompactionResult:
    """The number of files before (``files``) and after (``into``) a compaction."""

    files: int = 0
    into: int = 0


@dataclass(frozen=True, slots=True)
class CleanupResult:
    """Counts of snapshots expired, files deleted and bytes freed."""

    snapshots: int = 0
    files: int = 0
    bytes: int = 0


class ColumnSpan(NamedTuple):
    """The row count and a column's min and max values for a group of rows."""

    rows: int
    least: int
    most: int


class MaintainedLake(Lake, Protocol):
    """A lake that supports maintenance concurrently with appends and reads."""

    def replace(
        self,
        name: str,
        where: Sequence[Condition],
        data: ArrowRows,
        *,
        digest: str = "",
        summary: Mapping[str, str] | None = None,
        check: CommitCheck | None = None,
    ) -> ReplaceResult:
        """Atomically replaces the rows that match ``where`` with ``data``.

        Older snapshots do not change. ``data``, ``digest`` and errors are as in ``append``. Waits
        while another process replaces or compacts.
        """
        ...

    def versions(self) -> dict[str, str]:
        """Returns a version string per table, which changes whenever its snapshots do."""
        ...

    def footprint(self, name: str, known: Footprint) -> Footprint:
        """Returns a table's storage usage and load history, resuming from ``known``."""
        ...

    def pin_files(self) -> AbstractContextManager[None]:
        """Blocks file deletion in all tables while the context is open, so files can be copied."""
        ...

    def spans(self, name: str, column: str) -> list[ColumnSpan]:
        """Returns value ranges of an integer or time (UTC µs) column without reading rows.

        Together they cover all rows; some may be wider than necessary.
        """
        ...

    def compact(self, name: str, told: StepCallback | None = None) -> CompactionResult:
        """Merges each bucket's small files into one sorted file without changing any rows.

        Raises Conflict while another process replaces, compacts or erases.
        """
        ...

    def retain(
        self, name: str, verdict: RetentionPlan, unfinished: int, told: StepCallback | None = None
    ) -> CleanupResult:
        """Applies a retention plan: updates tags, expires snapshots and deletes unused files.

        Snapshots with active readers are retained. Files left by incomplete writes are deleted if
        they predate ``unfinished`` (UTC µs). Raises Conflict if another process is expiring
        snapshots or erasing rows.
        """
        ...


@dataclass(frozen=True, slots=True)
class RetentionRules:
    """Retention periods in µs for snapshots, orphan files and rows (None means forever)."""

    retention: Retention
    unfinished: int
    event_time: str = ""
    rows: int | None = None

    def expired_rows_filter(self, now: int) -> list[Condition]:
        """Returns a filter for rows expired at ``now`` (UTC µs), or [] if rows never expire.

        Rows are removed by whole days, because files with old and new rows must be rewritten.
        """
        if self.rows is None:
            return []
        return [Condition(self.event_time, "<", (now - self.rows) // DAY * DAY)]


@dataclass(frozen=True, slots=True)
class MaintenanceResult:
    """The result of maintaining a table. ``busy`` is the reason for any skipped steps."""

    table: str
    rows: int = 0
    compacted: CompactionResult = CompactionResult()
    tagged: tuple[str, ...] = ()
    freed: CleanupResult = CleanupResult()
    busy: str = ""


def maintain_table(
    lake: MaintainedLake,
    name: str,
    rules: RetentionRules,
    pinned_ids: Collection[int],
    now: int,
    report: StepCallback,
) -> MaintenanceResult:
    """Deletes expired rows, compacts files, updates tags and expires snapshots, in that order.

    Each step is atomic. Snapshots in ``pinned_ids`` are always retained. If another process has
    locked the table, the remaining steps are deferred to the next run.
    """
    removed_rows, compaction = 0, CompactionResult()
    try:
        if conditions := rules.expired_rows_filter(now):
            report("old rows")
            # A longer keep= does not bring back the rows that a shorter one deleted.
            previous_cutoff = lake.describe(name).summary.get(EXPIRED)
            cutoff = (
                max(conditions[0].value, int(previous_cutoff))
                if previous_cutoff
                else conditions[0].value
            )
            removed_rows = lake.replace(
                name, conditions, [], summary={EXPIRED: str(cutoff)}
            ).removed
        report("compact")
        compaction = lake.compact(name, report)
        plan = plan_retention(lake.history(name), rules.retention, pinned_ids, now)
        report("retain")
        cleanup = lake.retain(name, plan, now - rules.unfinished, report)
    except Conflict as error:
        return MaintenanceResult(name, removed_rows, compaction, busy=error.what)
    return MaintenanceResult(name, removed_rows, compaction, tuple(sorted(plan.tags)), cleanup)
