"""Pure functions that detect proxy downtime and estimate the requests lost to it."""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from operator import itemgetter
from typing import NamedTuple

from tondo.serving.front_door.report import Report


class Downtime(NamedTuple):
    """An outage period (UTC µs). ``share`` is the fraction of proxies that were down."""

    start: int
    end: int
    share: float = 1.0

    def length(self, since: int = 0) -> float:
        """Returns the downtime (µs) after ``since``, weighted by ``share``."""
        return max(self.end - max(self.start, since), 0) * self.share


def find_downtime(reports: Sequence[Report], start: int, end: int) -> Iterator[Downtime]:
    """Yields the periods of proxy downtime between ``start`` and ``end``, in order.

    Nodes can join and leave the cluster, so each proxy is considered only between its first
    response and its last report. A period with no proxies counts as a full outage.
    """
    proxies = [report for report in reports if report.up and report.at > start]
    times = {time for proxy in proxies for period in (*proxy.up, (proxy.at,)) for time in period}
    for left, right in pairwise(sorted({start, end} | {t for t in times if start < t < end})):
        existing = [proxy for proxy in proxies if proxy.up[0][0] <= left < proxy.at]
        down = sum(not _is_up(proxy, left) for proxy in existing)
        if down or not existing:
            yield Downtime(left, right, down / len(existing) if existing else 1.0)


def _is_up(proxy: Report, time: int) -> bool:
    return time < proxy.up[bisect_right(proxy.up, time, key=itemgetter(0)) - 1][1]


def estimate_lost_requests(
    periods: Iterable[Downtime], rates: Mapping[str, float], boundaries: Sequence[int]
) -> Iterator[tuple[int, str, int]]:
    """Estimates lost requests from per-µs request rates, yielding (timestamp, model, count).

    Periods are split at ``boundaries`` to spread a long outage's failures over time.
    """
    elapsed = 0.0
    for start, end, fraction in periods:
        for left, right in pairwise(
            [start, *(cut for cut in boundaries if start < cut < end), end]
        ):
            before, elapsed = elapsed, elapsed + (right - left) * fraction
            for model, rate in rates.items():
                # Rounding the running total keeps rare requests from vanishing in each part.
                if failed := round(rate * elapsed) - round(rate * before):
                    yield left, model, failed
