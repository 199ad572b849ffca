"""Finds the time in which no front door was up, and estimates its failures: pure functions."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from operator import itemgetter
from typing import NamedTuple

from tondo.serving.front_door.report import Report


class Downtime(NamedTuple):
    """A period (UTC µs) in which this ``share`` of the front doors was down."""

    start: int
    end: int
    share: float = 1.0

    def length(self, since: int = 0) -> float:
        """Its time (µs) after ``since``, weighted by its share."""
        return max(self.end - max(self.start, since), 0) * self.share


def downtime_in(reports: Sequence[Report], start: int, end: int) -> Iterator[Downtime]:
    """The periods between ``start`` and ``end`` in which front doors were down, in order.

    A front door exists from when it first answers until its last report, because nodes come and
    go. While none exists, the whole platform is down.
    """
    doors = [report for report in reports if report.up and report.at > start]
    times = {time for door in doors for period in (*door.up, (door.at,)) for time in period}
    for first, last in pairwise(sorted({start, end} | {t for t in times if start < t < end})):
        existing = [door for door in doors if door.up[0][0] <= first < door.at]
        down = sum(not _is_up(door, first) for door in existing)
        if down or not existing:
            yield Downtime(first, last, down / len(existing) if existing else 1.0)


def _is_up(door: Report, time: int) -> bool:
    return time < door.up[bisect_right(door.up, time, key=itemgetter(0)) - 1][1]


def estimates(
    periods: Iterable[Downtime], rates: Mapping[str, float], cuts: Sequence[int]
) -> Iterator[tuple[int, str, int]]:
    """The requests that would have come at these rates (per µs), as time, model and number.

    Periods are split at the times in ``cuts``, so that a long outage does not count as one moment.
    """
    elapsed = 0.0
    for start, end, share in periods:
        for first, last in pairwise([start, *(cut for cut in cuts if start < cut < end), end]):
            before, elapsed = elapsed, elapsed + (last - first) * share
            for model, rate in rates.items():
                # Rounding the running total keeps rare requests from vanishing in each part.
                if failed := round(rate * elapsed) - round(rate * before):
                    yield first, model, failed
