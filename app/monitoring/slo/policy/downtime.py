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
    for period_start, period_end in pairwise(
        sorted({start, end} | {t for t in times if start < t < end})
    ):
        registered_proxies = [
            proxy for proxy in proxies if proxy.up[0][0] <= period_start < proxy.at
        ]
        down_count = sum(not _is_up(proxy, period_start) for proxy in registered_proxies)
        if down_count or not registered_proxies:
            yield Downtime(
                period_start,
                period_end,
                down_count / len(registered_proxies) if registered_proxies else 1.0,
            )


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
        for slice_start, slice_end in pairwise(
            [start, *(boundary for boundary in boundaries if start < boundary < end), end]
        ):
            previous_elapsed, elapsed = elapsed, elapsed + (slice_end - slice_start) * fraction
            for model, rate in rates.items():
                # Rounding the running total keeps rare requests from vanishing in each part.
                if lost_count := round(rate * elapsed) - round(rate * previous_elapsed):
                    yield slice_start, model, lost_count
