"""Summarizes many timestamps in bounded memory, and finds stray ones and holes."""

from __future__ import annotations

import numpy as np

from tondo.features.batch.order import run_starts
from tondo.features.batch.queries import Ints
from tondo.features.durations import DAY

_MAX_BINS = 50_000
_UNUSUAL_GAP_FACTOR = 4
"""A gap is unusual if it is this many times as long as the long gaps near it."""
_MIN_EVENTS_BEFORE_HOLE = 200
_MAX_HOLES = 200


class Timeline:
    """The first time, the last time and the number of events in each occupied bin (UTC µs)."""

    def __init__(self) -> None:
        self.firsts = self.lasts = self.counts = np.zeros(0, np.int64)
        self._width_bits = 0

    def add(self, times: Ints) -> None:
        """Adds events. The result does not depend on their order or on the batches."""
        if not len(times):
            return
        times = np.sort(times)
        batch = self._merge_bins(times, times, np.ones(len(times), np.int64))
        pairs = zip((self.firsts, self.lasts, self.counts), batch, strict=True)
        firsts, lasts, counts = map(np.concatenate, pairs)
        order = np.argsort(firsts, kind="stable")
        bins = self._merge_bins(firsts[order], lasts[order], counts[order])
        self.firsts, self.lasts, self.counts = bins

    def _merge_bins(self, firsts: Ints, lasts: Ints, counts: Ints) -> tuple[Ints, Ints, Ints]:
        while len(starts := run_starts(firsts >> self._width_bits)) > _MAX_BINS:
            self._width_bits += 2
        return firsts[starts], np.maximum.reduceat(lasts, starts), np.add.reduceat(counts, starts)

    @property
    def _gaps(self) -> Ints:
        return self.firsts[1:] - self.lasts[:-1]

    def start(self, min_gap: int) -> int:
        """Returns the first time, skipping stray events more than ``min_gap`` before the rest."""
        return int(self.firsts[self._count_stray_bins(self._gaps, self.counts, min_gap)])

    def end(self) -> int:
        """Returns the last time, skipping stray events long after the rest."""
        return int(self.lasts[-1 - self._count_stray_bins(self._gaps[::-1], self.counts[::-1], 0)])

    def count_after(self, time: int) -> int:
        """Counts the events after a time that ``end`` returned."""
        return int(self.counts[self.firsts > time].sum())

    def _count_stray_bins(self, gaps: Ints, counts: Ints, min_gap: int) -> int:
        """Counts the leading bins that hold few events and end in an unusual gap."""
        total = int(counts.sum())
        max_strays = max(min(total // 20, 10), total // 1_000)
        candidates, at_other_end = (
            int(np.searchsorted(np.cumsum(each), max_strays, side="right"))
            for each in (counts, counts[::-1])
        )
        nearby_gaps = np.sort(gaps[candidates : len(gaps) - at_other_end][: _MAX_BINS // 5])
        if not len(nearby_gaps):
            return 0
        # The very longest gaps may be holes.
        long_gap = max(nearby_gaps[-1 - min(2, len(nearby_gaps) // 50)], 1 << self._width_bits)
        unusual = np.flatnonzero(gaps[:candidates] > max(_UNUSUAL_GAP_FACTOR * long_gap, min_gap))
        return int(unusual[-1]) + 1 if len(unusual) else 0

    def holes(self, min_length: int) -> list[tuple[int, int]]:
        """Returns the unusual gaps. Each is judged only by earlier events."""
        gaps, holes = self._gaps, []
        for index in np.sort(np.argsort(-gaps, kind="stable")[:_MAX_HOLES]).tolist():
            length, start = int(gaps[index]), int(self.lasts[index])
            first = int(np.searchsorted(self.firsts, start - max(35 * DAY, 4 * length)))
            # The first night or weekend is not unusual merely because it is the first.
            has_history = first < index and start - self.firsts[first] >= min(4 * length, 14 * DAY)
            if (
                length >= min_length
                and has_history
                and self.counts[first : index + 1].sum() >= _MIN_EVENTS_BEFORE_HOLE
                and length > _UNUSUAL_GAP_FACTOR * gaps[first:index].max()
            ):
                holes.append((start, start + length))
                gaps[index] = 0  # so that it does not hide the next hole
        return holes


def format_time(time: int | None) -> str:
    """Formats UTC µs to the second."""
    assert time is not None
    return f"{np.datetime64(time, 'us').astype('datetime64[s]')}Z"
