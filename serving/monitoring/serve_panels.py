"""Exports request metrics under the names that Ray's Serve dashboard queries.

Predictions bypass Serve's request path, so Serve does not count them itself.
"""

from __future__ import annotations

from collections.abc import Sequence

from tondo.serving.monitoring.metrics import MetricsExporter, ResponseLatencies
from tondo.serving.web.routes import ROUTES

_MAX_SAMPLES = 100
"""The latency samples exported per route, status and flush. Ray records them one by one."""
_GRPC_PREFIX, _HANDLE_PREFIX = "grpc_", "handle_"
_ROUTES_BY_OPERATION = {route.operation: (route.method, route.path) for route in reversed(ROUTES)}
_ROUTES_BY_OPERATION["predict_lines"] = _ROUTES_BY_OPERATION["predict"]


class ServeDashboardMetrics:
    """Emits Serve's metrics. The exporter adds application, deployment and replica labels."""

    def __init__(self, exporter: MetricsExporter) -> None:
        self._exporter = exporter

    def export_responses(self, answers: ResponseLatencies) -> None:
        """Exports counts and latencies for a batch of responses."""
        for (operation, status), latencies in answers.items():
            if not operation.startswith(_HANDLE_PREFIX):  # Serve has counted the call
                self._export(operation, status, latencies)

    def in_flight(self, request_count: int) -> None:
        """Exports the number of in-flight requests.

        Serve reports its own requests in the same gauges without a route label. The dashboard sums
        both series.
        """
        for name in ("serve_replica_processing_queries", "serve_num_ongoing_http_requests"):
            self._exporter.level(name, request_count, {"route": "/"})

    def _export(self, operation: str, status: int, latencies: Sequence[float]) -> None:
        protocol, request_count = "http", len(latencies)
        method, route = _ROUTES_BY_OPERATION.get(operation, ("", ""))
        if operation.startswith(_GRPC_PREFIX):
            protocol, method, route = "grpc", operation.removeprefix(_GRPC_PREFIX), ""
        request_labels, code = {"method": method, "route": route}, str(status)
        count, observe = self._exporter.count, self._exporter.observe
        count(
            f"serve_num_{protocol}_requests", request_count, {**request_labels, "status_code": code}
        )
        if status >= 400:
            error = {**request_labels, "error_code": code}
            count(f"serve_num_{protocol}_error_requests", request_count, error)
        if status >= 500:
            error = {"route": route, "exception_type": code}
            count("serve_deployment_error_counter", request_count, error)
        else:
            count("serve_deployment_request_counter", request_count, {"route": route})
        samples = latencies[:: -(-request_count // _MAX_SAMPLES)]
        labels = {**request_labels, "status_code": code}
        observe(f"serve_{protocol}_request_latency_ms", samples, labels)
        observe("serve_deployment_processing_latency_ms", samples, {"route": route})
