"""The metrics of the last hours, in memory: the console's charts need no Prometheus."""

from __future__ import annotations

import math
import threading
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from prometheus_client.parser import text_string_to_metric_families

from tondo.features.durations import HOUR, MINUTE, SECOND

KEPT = 3 * HOUR
STEP = MINUTE
PREFIX = "ray_"
"""Ray puts it before the name of every metric."""
SHARES = {"median": 0.5, "p99": 0.99}
"""The quantiles of a histogram that are kept apart, by their name."""
Labels = tuple[str, ...]
Raw = tuple[str, frozenset[tuple[str, str]]]
_MS, _TOTAL = "_ms", "_total"


@dataclass(frozen=True, slots=True)
class Line:
    """One series: its labels, and its value in each minute (UTC µs)."""

    labels: Labels
    points: tuple[tuple[int, float], ...]


class RecentMetrics:
    """Adds up what all processes of the platform export, minute by minute.

    Counters become rates per second, histograms quantiles; of a gauge, the largest value counts.
    ``known`` has the labels that tell the lines of each metric apart.
    """

    def __init__(self, known: Mapping[str, Sequence[str]]) -> None:
        self._known = known
        self.names = tuple(known)
        self._lock = threading.Lock()
        self._seen: dict[Raw, tuple[float, int]] = {}
        self._has_baseline = False
        self._steps: dict[int, dict[str, dict[Labels, float]]] = {}

    def add(self, exported: Iterable[str], now: int) -> None:
        """Adds the lines of Prometheus's text format that were exported ``now`` (UTC µs)."""
        ours = "\n".join(line for line in exported if line.startswith(f"{PREFIX}tondo_"))
        samples = [
            each for family in text_string_to_metric_families(ours) for each in family.samples
        ]
        with self._lock:
            is_first, self._has_baseline = not self._has_baseline, True
            step = self._steps.setdefault(now // STEP * STEP, {})
            for sample in samples:
                name = sample.name.removeprefix(PREFIX).removesuffix("_bucket")
                if name not in self._known:
                    continue
                labels = tuple(sample.labels.get(label, "") for label in self._known[name])
                values = step.setdefault(name, defaultdict(float))
                if not name.endswith((_MS, _TOTAL)):
                    values[labels] = max(values[labels], sample.value)
                    continue
                raw = sample.name, frozenset(sample.labels.items())
                new = self._increase(raw, sample.value, now, is_first)
                values[(*labels, sample.labels["le"]) if name.endswith(_MS) else labels] += new
            self._steps = {at: each for at, each in self._steps.items() if at > now - KEPT}
            self._seen = {raw: last for raw, last in self._seen.items() if last[1] > now - KEPT}

    def lines(self, name: str, now: int, by: int = 0) -> list[Line]:
        """The lines of a metric up to the last whole minute.

        Those of a histogram are ``SHARES`` over all labels, or for each value of the first ``by``.
        """
        with self._lock:
            steps = [
                (at, dict(found[name]))
                for at, found in sorted(self._steps.items())
                if name in found and at < now // STEP * STEP
            ]
        found: defaultdict[Labels, list[tuple[int, float]]] = defaultdict(list)
        for at, values in steps:
            if name.endswith(_MS):
                values = _quantiles(values, by)
            scale = STEP / SECOND if name.endswith(_TOTAL) else 1.0
            for labels, value in values.items():
                found[labels].append((at, value / scale))
        return [Line(labels, tuple(points)) for labels, points in sorted(found.items())]

    def _increase(self, raw: Raw, value: float, now: int, is_first: bool) -> float:
        """How much a counter grew; one that is new, or began again, has grown from zero."""
        last, _ = self._seen.get(raw, (value if is_first else 0.0, 0))
        self._seen[raw] = value, now
        return value - last if value >= last else value


def _quantiles(buckets: Mapping[Labels, float], by: int) -> dict[Labels, float]:
    """The ``SHARES`` of a histogram whose last label is the upper end of each bucket."""
    groups: defaultdict[Labels, defaultdict[float, float]] = defaultdict(lambda: defaultdict(float))
    for (*labels, end), count in buckets.items():
        groups[tuple(labels[:by])][float(end)] += count
    return {
        (*labels, name): quantile(sorted(counts.items()), share)
        for labels, counts in groups.items()
        if max(counts.values()) > 0
        for name, share in SHARES.items()
    }


def quantile(buckets: Sequence[tuple[float, float]], share: float) -> float:
    """A quantile from cumulative counts by upper end, as Prometheus's ``histogram_quantile``."""
    wanted, low, before = share * buckets[-1][1], 0.0, 0.0
    for end, count in buckets:
        if count >= wanted and count > before:
            return (
                low if math.isinf(end) else low + (end - low) * (wanted - before) / (count - before)
            )
        low, before = end, count
    return low
