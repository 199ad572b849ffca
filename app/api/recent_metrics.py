"""Stores recent metrics in memory, so the console's charts work without Prometheus."""

from __future__ import annotations

import math
import threading
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from prometheus_client.parser import text_string_to_metric_families

from tondo.features.durations import HOUR, MINUTE, SECOND

RETENTION = 3 * HOUR
RESOLUTION = MINUTE
RAY_METRIC_PREFIX = "ray_"
"""The prefix that Ray adds to every metric name."""
QUANTILES = {"median": 0.5, "p99": 0.99}
"""The quantiles computed for each histogram, by name."""
Labels = tuple[str, ...]
SeriesKey = tuple[str, frozenset[tuple[str, str]]]
_HISTOGRAM_SUFFIX, _COUNTER_SUFFIX = "_ms", "_total"


@dataclass(frozen=True, slots=True)
class MetricLine:
    """A labeled time series with one (timestamp in UTC µs, value) point per minute."""

    labels: Labels
    points: tuple[tuple[int, float], ...]


class RecentMetrics:
    """Aggregates the metrics of all platform processes by minute.

    Counters become per-second rates, histograms become quantiles, and gauges use the maximum.
    ``label_names`` lists the labels that identify each metric's series.
    """

    def __init__(self, label_names: Mapping[str, Sequence[str]]) -> None:
        self.label_names = label_names
        self._lock = threading.Lock()
        self._last_samples: dict[SeriesKey, tuple[float, int]] = {}
        self._has_baseline = False
        self._values_by_minute: dict[int, dict[str, dict[Labels, float]]] = {}

    def add(self, exported: Iterable[str], now: int) -> None:
        """Adds samples in the Prometheus text format, scraped at ``now`` (UTC µs)."""
        text = "\n".join(line for line in exported if line.startswith(f"{RAY_METRIC_PREFIX}tondo_"))
        samples = [
            each for family in text_string_to_metric_families(text) for each in family.samples
        ]
        with self._lock:
            is_first_scrape, self._has_baseline = not self._has_baseline, True
            minute_values = self._values_by_minute.setdefault(now // RESOLUTION * RESOLUTION, {})
            for sample in samples:
                name = sample.name.removeprefix(RAY_METRIC_PREFIX).removesuffix("_bucket")
                if name not in self.label_names:
                    continue
                labels = tuple(sample.labels.get(label, "") for label in self.label_names[name])
                values = minute_values.setdefault(name, defaultdict(float))
                if not name.endswith((_HISTOGRAM_SUFFIX, _COUNTER_SUFFIX)):
                    values[labels] = max(values[labels], sample.value)
                    continue
                key = sample.name, frozenset(sample.labels.items())
                increase = self._counter_increase(key, sample.value, now, is_first_scrape)
                values[
                    (*labels, sample.labels["le"]) if name.endswith(_HISTOGRAM_SUFFIX) else labels
                ] += increase
            self._values_by_minute = {
                timestamp: each
                for timestamp, each in self._values_by_minute.items()
                if timestamp > now - RETENTION
            }
            self._last_samples = {
                key: last_sample
                for key, last_sample in self._last_samples.items()
                if last_sample[1] > now - RETENTION
            }

    def lines(self, name: str, now: int, by: int = 0) -> list[MetricLine]:
        """Returns a metric's series up to the last complete minute.

        Histograms are reduced to quantiles, grouped by their first ``by`` labels.
        """
        with self._lock:
            steps = [
                (timestamp, dict(step[name]))
                for timestamp, step in sorted(self._values_by_minute.items())
                if name in step and timestamp < now // RESOLUTION * RESOLUTION
            ]
        series: defaultdict[Labels, list[tuple[int, float]]] = defaultdict(list)
        for timestamp, values in steps:
            if name.endswith(_HISTOGRAM_SUFFIX):
                values = _quantiles(values, by)
            scale = RESOLUTION / SECOND if name.endswith(_COUNTER_SUFFIX) else 1.0
            for labels, value in values.items():
                series[labels].append((timestamp, value / scale))
        return [MetricLine(labels, tuple(points)) for labels, points in sorted(series.items())]

    def _counter_increase(
        self, key: SeriesKey, value: float, now: int, is_first_scrape: bool
    ) -> float:
        """Returns a counter's increase. New and reset counters count from zero."""
        previous_value, _ = self._last_samples.get(key, (value if is_first_scrape else 0.0, 0))
        self._last_samples[key] = value, now
        return value - previous_value if value >= previous_value else value


def _quantiles(buckets: Mapping[Labels, float], group_label_count: int) -> dict[Labels, float]:
    """Computes the quantiles of a histogram whose last label is the bucket's upper bound."""
    groups: defaultdict[Labels, defaultdict[float, float]] = defaultdict(lambda: defaultdict(float))
    for (*labels, upper_bound), count in buckets.items():
        groups[tuple(labels[:group_label_count])][float(upper_bound)] += count
    return {
        (*labels, name): estimate_quantile(sorted(counts.items()), fraction)
        for labels, counts in groups.items()
        if max(counts.values()) > 0
        for name, fraction in QUANTILES.items()
    }


def estimate_quantile(buckets: Sequence[tuple[float, float]], fraction: float) -> float:
    """Estimates a quantile from cumulative buckets, like Prometheus's ``histogram_quantile``."""
    rank, lower_bound, previous_count = fraction * buckets[-1][1], 0.0, 0.0
    for upper_bound, count in buckets:
        if count >= rank and count > previous_count:
            return (
                lower_bound
                if math.isinf(upper_bound)
                else lower_bound
                + (upper_bound - lower_bound) * (rank - previous_count) / (count - previous_count)
            )
        lower_bound, previous_count = upper_bound, count
    return lower_bound
