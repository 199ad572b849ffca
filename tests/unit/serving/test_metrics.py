"""Metrics count every answer once, off the hot path."""

from collections import Counter
from collections.abc import Mapping, Sequence
from random import Random

import pytest
from prometheus_client import Histogram

from tondo.serving.monitoring.metrics import LATENCY_BUCKETS_MS, BatchedMetrics, LatencyTotals
from tondo.serving.monitoring.serve_panels import ServeDashboardMetrics


class Kept:
    """An exporter that keeps what it gets."""

    def __init__(self) -> None:
        self.counts: Counter[tuple[str, ...]] = Counter()
        self.values: list[float] = []

    def count(self, name: str, amount: int, labels: Mapping[str, str]) -> None:
        """Adds up."""
        self.counts[(name, *labels.values())] += amount

    def observe(self, name: str, values: Sequence[float], labels: Mapping[str, str]) -> None:
        """Keeps values."""
        self.values.extend(values)

    def level(self, name: str, value: float, labels: Mapping[str, str]) -> None:
        """Keeps a value."""
        self.values.append(value)


def test_a_flush_exports_what_gathered_once() -> None:
    """Requests by route and status, latencies in ms, and states are exported, then forgotten."""
    exporter = Kept()
    metrics = BatchedMetrics(exporter)
    metrics.answered("predict", 200, 250.0)
    metrics.answered("predict", 200, 750.0)
    metrics.answered("predict", 400, 100.0)
    metrics.states(["value", "value", "empty"])
    metrics.flush()
    metrics.flush()
    assert exporter.counts == {
        ("tondo_requests_total", "predict", "200"): 2,
        ("tondo_requests_total", "predict", "400"): 1,
        ("tondo_feature_states_total", "value"): 2,
        ("tondo_feature_states_total", "empty"): 1,
    }
    assert sorted(exporter.values) == [0.1, 0.25, 0.75]


def test_serves_panels_count_every_answer_once() -> None:
    """By path and status as Serve does, but none that Serve has counted; and few latencies."""
    exporter = Kept()
    metrics = BatchedMetrics(Kept(), show=ServeDashboardMetrics(exporter).export_responses)
    answers = {("predict", 200): 1_000, ("predict_lines", 503): 1, ("other", 404): 1}
    for (operation, status), amount in {**answers, ("handle_predict", 200): 1}.items():
        for _ in range(amount):
            metrics.answered(operation, status, 250.0)
    metrics.answered("grpc_infer", 200, 250.0)
    metrics.flush()
    path = "/v1/models/{model}/predict"
    assert exporter.counts == {
        ("serve_num_http_requests", "POST", path, "200"): 1_000,
        ("serve_num_http_requests", "POST", path, "503"): 1,
        ("serve_num_http_requests", "", "", "404"): 1,
        ("serve_num_grpc_requests", "infer", "", "200"): 1,
        ("serve_num_http_error_requests", "POST", path, "503"): 1,
        ("serve_num_http_error_requests", "", "", "404"): 1,
        ("serve_deployment_request_counter", path): 1_000,
        ("serve_deployment_request_counter", ""): 2,
        ("serve_deployment_error_counter", path, "503"): 1,
    }
    assert exporter.values == [0.25] * 2 * (100 + 3)


@pytest.mark.parametrize("seed", range(3))
def test_latency_totals_are_the_series_of_a_prometheus_histogram(seed):
    random, totals = Random(seed), LatencyTotals()
    reference = Histogram("h", "", buckets=LATENCY_BUCKETS_MS, registry=None)
    for size in (50, 0, 500):
        values = [random.lognormvariate(0, 4) for _ in range(size)] + [*LATENCY_BUCKETS_MS][:size]
        totals.add(values)
        for value in values:
            reference.observe(value)
    expected = {(s.name, s.labels.get("le")): s.value for s in reference.collect()[0].samples}
    del expected["h_created", None]
    series = {(f"h{suffix}", label.get("le")): value for suffix, label, value in totals.series()}
    assert series == pytest.approx(expected)
