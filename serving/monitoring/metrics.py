"""Request metrics, aggregated and exported by a background thread."""

from __future__ import annotations

import logging
import math
import threading
from bisect import bisect_right
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Iterator, Mapping, Sequence
from types import MappingProxyType
from typing import Protocol

LATENCY_BUCKETS_MS = (
    *(0.05, 0.1, 0.15, 0.2, 0.3, 0.4, 0.5, 0.75),
    *(1.0, 1.5, 2.0, 3.0, 5.0, 7.5, 10.0, 20.0, 50.0, 100.0, 500.0, 1000.0),
)
ResponseLatencies = Mapping[tuple[str, int], Sequence[float]]
"""Response latencies (ms) by operation and status."""
NO_LABELS: Mapping[str, str] = MappingProxyType({})
_BUFFER_CAPACITY = 200_000
_log = logging.getLogger("tondo.serving")


class MetricsExporter(Protocol):
    """Exports aggregated metrics. Labels must have low cardinality: no keys or model names."""

    def count(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        """Adds to a counter."""
        ...

    def observe(self, name: str, values: Sequence[float], labels: Mapping[str, str]) -> None:
        """Adds values to a histogram."""
        ...

    def level(self, name: str, value: float, labels: Mapping[str, str] = NO_LABELS) -> None:
        """Sets a gauge."""
        ...


class LatencyTotals:
    """A cumulative histogram with ``LATENCY_BUCKETS_MS``."""

    def __init__(self) -> None:
        self._counts = dict.fromkeys((*LATENCY_BUCKETS_MS, math.inf), 0)
        self._sum = 0.0

    def add(self, values: Sequence[float]) -> None:
        """Counts latencies (ms)."""
        ordered = sorted(values)
        for bound in self._counts:
            self._counts[bound] += bisect_right(ordered, bound)
        self._sum += sum(ordered)

    def series(self) -> Iterator[tuple[str, Mapping[str, str], float]]:
        """Yields the suffix, the extra label and the value of each of Prometheus's series."""
        for bound, count in self._counts.items():
            yield "_bucket", {"le": "+Inf" if bound == math.inf else str(bound)}, count
        yield "_sum", NO_LABELS, self._sum
        yield "_count", NO_LABELS, self._counts[math.inf]


class NullExporter:
    """Discards all metrics."""

    def count(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        """Discards the counter increment."""

    def observe(self, name: str, values: Sequence[float], labels: Mapping[str, str]) -> None:
        """Discards the histogram values."""

    def level(self, name: str, value: float, labels: Mapping[str, str] = NO_LABELS) -> None:
        """Discards the gauge value."""


class NullMetrics:
    """Discards a predictor's measurements."""

    def answered(self, route: str, status: int, latency_us: float) -> None:
        """Discards a request's status and latency."""

    def states(self, states: list[str]) -> None:
        """Discards the states of served features."""

    def count(self, name: str, **labels: str) -> None:
        """Discards an event."""


class BatchedMetrics:
    """Buffers the predictor's metrics and exports them on each flush.

    The metrics are ``tondo_requests_total{route,status}``, ``tondo_request_latency_ms{route}``,
    ``tondo_feature_states_total{state}``, and any counters passed to ``count``. Each flush also
    runs the callbacks in ``also``, and passes the new response latencies to the ``show`` callback.
    """

    def __init__(
        self,
        exporter: MetricsExporter,
        *flush_callbacks: Callable[[], None],
        show: Callable[[ResponseLatencies], None] = lambda latencies: None,
    ) -> None:
        self._exporter = exporter
        self._flush_callbacks = flush_callbacks
        self._on_responses = show
        self._routes: list[str] = []
        # Bounded: without flushes, the oldest samples are dropped.
        self._responses: deque[tuple[str, int, float]] = deque(maxlen=_BUFFER_CAPACITY)
        self._feature_states: deque[list[str]] = deque(maxlen=_BUFFER_CAPACITY)
        self._values: deque[int] = deque(maxlen=_BUFFER_CAPACITY)
        self._counter_events: deque[tuple[str, tuple[tuple[str, str], ...]]] = deque(
            maxlen=_BUFFER_CAPACITY
        )

    def answered(self, route: str, status: int, latency_us: float) -> None:
        """Records a completed request's status and latency."""
        self._responses.append((route, status, latency_us))

    def states(self, states: list[str]) -> None:
        """Records the states of served features. The list is not copied."""
        # Most rows have nothing but values. Their lists would no longer be in the CPU cache later.
        if states.count("value") == len(states):
            self._values.append(len(states))
        else:
            self._feature_states.append(states)

    def count(self, name: str, **labels: str) -> None:
        """Counts a rare event. Labels must have low cardinality."""
        self._counter_events.append((name, tuple(labels.items())))

    def on_flush(self, callback: Callable[[], None]) -> None:
        """Adds a callback that runs after each flush."""
        self._flush_callbacks = (*self._flush_callbacks, callback)

    def flush(self) -> None:
        """Exports everything recorded since the last flush."""
        self._flush_responses(_drain(self._responses))
        for (name, labels), amount in Counter(_drain(self._counter_events)).items():
            self._exporter.count(name, amount, dict(labels))
        values = sum(_drain(self._values))
        counts = Counter({"value": values} if values else {})
        for states in _drain(self._feature_states):
            counts.update(states)
        for state, amount in counts.items():
            self._exporter.count("tondo_feature_states_total", amount, {"state": state})
        for flush in self._flush_callbacks:
            flush()

    def start(self, interval_s: float = 1.0) -> threading.Event:
        """Flushes periodically in a background thread until the returned event is set."""
        stop_event = threading.Event()
        threading.Thread(
            target=self._run, args=(stop_event, interval_s), name="tondo:metrics", daemon=True
        ).start()
        return stop_event

    def _run(self, stop_event: threading.Event, interval_s: float) -> None:
        while not stop_event.wait(interval_s):
            try:
                self.flush()
            except Exception as error:
                _log.error("could not export metrics", exc_info=error)

    def _flush_responses(self, responses: list[tuple[str, int, float]]) -> None:
        latencies = defaultdict[tuple[str, int], list[float]](list)
        for route, status, latency_us in responses:
            latencies[route, status].append(latency_us / 1_000)
        self._on_responses(latencies)
        by_route: dict[str, list[float]] = {route: [] for route in self._routes}  # idle ones too
        for (route, status), samples in latencies.items():
            labels = {"route": route, "status": str(status)}
            self._exporter.count("tondo_requests_total", len(samples), labels)
            by_route.setdefault(route, []).extend(samples)
        self._routes = [*by_route]
        for route, samples in by_route.items():
            self._exporter.observe("tondo_request_latency_ms", samples, {"route": route})


def delta_exporter(
    name: str, label: str, counts: Mapping[str, int], exporter: MetricsExporter
) -> Callable[[], None]:
    """Returns a callback that exports each counter's increase since its last call."""
    exported_counts = Counter[str]()

    def flush() -> None:
        deltas = Counter(counts) - exported_counts
        exported_counts.update(deltas)
        for value, amount in deltas.items():
            exporter.count(name, amount, {label: value})

    return flush


def _drain[T](queue: deque[T]) -> list[T]:
    return [queue.popleft() for _ in range(len(queue))]
