"""Tracks a table's storage and row usage incrementally, for quota checks."""

from __future__ import annotations

import re
from bisect import bisect_left
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from itertools import accumulate, pairwise

from tondo.features.offline.lake import MARK_PREFIX, Snapshot, SnapshotHistory

_STREAM_DIGEST_PATTERN = re.compile(r".+/\d+/\d+")
"""Matches the digest of a batch copied from a stream: stream/partition/first offset."""


@dataclass(frozen=True, slots=True)
class Footprint:
    """A table's storage usage and load history as of the snapshot ``last``.

    ``load_totals`` contains the cumulative row count at each of ``load_times`` (UTC µs).
    ``replaced_bytes`` is the size of replaced files that older snapshots still reference.
    ``version`` and ``cursor`` mark where the next incremental update resumes.
    """

    last: Snapshot | None = None
    marks: Mapping[str, str] = field(default_factory=dict)
    load_times: tuple[int, ...] = ()
    load_totals: tuple[int, ...] = ()
    replaced_bytes: int = 0
    version: str = ""
    cursor: tuple[int, ...] = ()

    @property
    def bytes(self) -> int:
        """The total size of the latest snapshot's data files, in bytes."""
        return 0 if self.last is None else self.last.bytes

    def rows_since(self, start: int) -> int:
        """Counts the rows loaded since ``start`` (UTC µs)."""
        index = bisect_left(self.load_times, start)
        return self._total(len(self.load_times)) - self._total(index)

    def with_history(self, history: SnapshotHistory, summary: Mapping[str, str]) -> Footprint:
        """Returns this footprint updated with ``history``.

        The history must be complete or start at ``last``. ``summary`` is the latest snapshot's
        summary.
        """
        if not history.snapshots:
            return self
        new_loads = [
            (snapshot.at, rows)
            for _, snapshot, rows in iter_batch_loads(history, self.last is None)
        ]
        totals = accumulate(
            (rows for _, rows in new_loads), initial=self._total(len(self.load_times))
        )
        return replace(
            self,
            last=history.snapshots[-1],
            marks={key: value for key, value in summary.items() if key.startswith(MARK_PREFIX)},
            load_times=(*self.load_times, *(load_time for load_time, _ in new_loads)),
            load_totals=(*self.load_totals, *list(totals)[1:]),
            replaced_bytes=self.replaced_bytes + _replaced_bytes(history),
        )

    def _total(self, load_count: int) -> int:
        return self.load_totals[load_count - 1] if load_count else 0


def iter_batch_loads(
    history: SnapshotHistory, is_complete: bool = True
) -> Iterator[tuple[int | None, Snapshot, int]]:
    """Yields (previous snapshot id, snapshot, rows added) for each batch load.

    Skips snapshots whose predecessor has expired, because the difference is unknown.
    """
    snapshots = history.snapshots
    snapshot_pairs: list[tuple[Snapshot | None, Snapshot]] = [
        (parent, snapshot)
        for parent, snapshot in pairwise(snapshots)
        if parent.until == snapshot.at
    ]
    if is_complete and snapshots and snapshots[0].at == history.begun:
        snapshot_pairs.insert(0, (None, snapshots[0]))
    for parent, snapshot in snapshot_pairs:
        rows = snapshot.rows + snapshot.removed_rows - snapshot.repeated_rows
        rows -= 0 if parent is None else parent.rows
        if rows > 0 and not _STREAM_DIGEST_PATTERN.fullmatch(snapshot.digest):
            yield None if parent is None else parent.id, snapshot, rows


def _replaced_bytes(history: SnapshotHistory) -> int:
    return sum(
        snapshot.removed_bytes
        for parent, snapshot in pairwise(history.snapshots)
        if snapshot.removed_rows
        and snapshot.rows + snapshot.removed_rows > parent.rows  # keep= only removes
        and parent.until == snapshot.at
    )
