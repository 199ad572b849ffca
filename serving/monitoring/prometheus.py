"""Keeps a replica's metrics in its own process, for Prometheus to scrape."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from itertools import batched
from typing import Any

from prometheus_client import CollectorRegistry, Counter, Gauge, Histogram, generate_latest

from tondo.serving.monitoring.metrics import LATENCY_BUCKETS_MS, NO_LABELS

MEDIA_TYPE = b"text/plain; version=0.0.4; charset=utf-8"
_PREFIX = "ray_"
"""Ray adds this on a cluster. With the same names, the same dashboards and rules work."""

_BATCH_SIZE, _PAUSE_S = 128, 0.001
"""Pauses between batches of values keep the export from stalling requests."""


class PrometheusExporter:
    """A MetricsExporter for a replica without Ray. It skips the metrics of Serve's own panels."""

    def __init__(self) -> None:
        self._registry = CollectorRegistry()
        self._metrics: dict[str, Any] = {}

    def count(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        """Adds to a counter."""
        if metric := self._find(Counter, name, labels):
            metric.inc(amount)

    def observe(self, name: str, values: Sequence[float], labels: Mapping[str, str]) -> None:
        """Adds values to a histogram."""
        if metric := self._find(Histogram, name, labels, buckets=LATENCY_BUCKETS_MS):
            for batch in batched(values, _BATCH_SIZE, strict=False):
                for value in batch:
                    metric.observe(value)
                time.sleep(_PAUSE_S)

    def level(self, name: str, value: float, labels: Mapping[str, str] = NO_LABELS) -> None:
        """Sets a gauge."""
        if metric := self._find(Gauge, name, labels):
            metric.set(value)

    def render(self) -> bytes:
        """Returns all metrics in Prometheus's text format."""
        return generate_latest(self._registry)

    def _find(self, kind: Any, name: str, labels: Mapping[str, str], **options: Any) -> Any:
        if name.startswith("serve_"):
            return None
        if name not in self._metrics:
            self._metrics[name] = kind(
                _PREFIX + name, name, tuple(labels), registry=self._registry, **options
            )
        return self._metrics[name].labels(**labels) if labels else self._metrics[name]
