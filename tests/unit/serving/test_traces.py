"""One prediction as a trace, at a collector that decodes it; and none unless it is sampled."""

from __future__ import annotations

import logging
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.servers.collector import Collector, otlp_collector, told
from tests.unit.conftest import Bench, Exporter, json_lines
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import open_platform
from tondo.features.errors import Unavailable
from tondo.serving.models.cache import ModelCache
from tondo.serving.models.slots import ModelSlots
from tondo.serving.predictor import Predictor
from tondo.serving.tracing.replica import ReplicaTracing
from tondo.serving.tracing.tracer import create_tracer
from tondo.serving.web.access import OpenAccess
from tondo.serving.web.shell import PredictionApp

TRACE, CALLER = "0af7651916cd43dd8448eb211c80319c", "b7ad6b7169203331"
PATH = "/v1/models/late/predict"


class TracedBench(Bench):
    """A replica whose parts are wrapped as ``create_replica`` wraps them."""

    def __init__(self, folder: Path, url: str, rate: float) -> None:
        super().__init__(folder)
        self.traces = create_tracer(url, rate)
        wrap = ReplicaTracing(self.traces)
        self.cache = ModelCache(wrap.models(self.load), 1_000, self.clock)
        self.predictor = Predictor(self.clock, wrap.log(self.log), self.metrics, self.cache)
        services = wrap.wrap_service_loader(self.load_service)
        self.replica.slots = ModelSlots(self.predictor, self.cache, services)
        self.app = wrap.app(PredictionApp(self.predictor, OpenAccess(), self.metrics))  # type: ignore[assignment]
        self.serve(1, 1)

    def marked(self, flag: str) -> int:
        """Asks as a caller that has decided for itself; returns the status."""
        header = (b"traceparent", f"00-{TRACE}-{CALLER}-{flag}".encode())
        return self.ask(PATH, headers=[header, (b"x-request-id", b"r-1")])[0]


@pytest.fixture
def collector() -> Iterator[Collector]:
    """A collector."""
    with otlp_collector() as started:
        yield started


def test_a_prediction_is_one_trace(collector: Collector, tmp_path: Path) -> None:
    """In the caller's own: the request, and below it features, model and log with their facts."""
    bench = TracedBench(tmp_path, collector.url, rate=0)
    assert bench.marked("01") == 200
    bench.traces.close()
    spans = {span.name: span for span in collector.spans}
    request = spans.pop("POST /v1/models/{model}/predict")
    assert {span.trace_id.hex() for span in collector.spans} == {TRACE}
    assert request.parent_span_id.hex() == CALLER
    assert told(request)["http.response.status_code"] == 200
    assert told(request)["tondo.request_id"] == "r-1"
    assert spans.keys() == {"features", "model", "log"}
    assert {span.parent_span_id for span in spans.values()} == {request.span_id}
    assert told(spans["features"]) == {"tondo.rows": 1, "tondo.states": ["value"]}
    assert told(spans["model"]) == {"tondo.model": "flights.late:1"}


@pytest.mark.parametrize(
    ("rate", "flag", "traced"), [(0, "00", 0), (0, "", 0), (1, "00", 0), (1, "", 3), (0, "01", 3)]
)
def test_the_caller_decides_before_the_rate(
    collector: Collector, tmp_path: Path, rate: float, flag: str, traced: int
) -> None:
    """A flag counts, set or not; requests without a ``traceparent`` are sampled by the rate."""
    bench = TracedBench(tmp_path, collector.url, rate)
    for _ in range(3):
        assert (bench.marked(flag) if flag else bench.ask(PATH)[0]) == 200
    bench.traces.close()
    assert len({span.span_id for span in collector.spans if not span.name.islower()}) == traced


@pytest.mark.parametrize("header", [b"\xff", b"00-0-0-01", b"00-" + b"0" * 9_000])
def test_a_header_that_is_none_starts_no_trace(
    collector: Collector, tmp_path: Path, header: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    """The request is answered as one without, and nobody can fill the log with it."""
    bench = TracedBench(tmp_path, collector.url, rate=0)
    assert bench.ask(PATH, headers=[(b"traceparent", header)])[0] == 200
    bench.traces.close()
    assert (collector.spans, caplog.records) == ([], [])


def test_a_failure_is_where_it_happened(collector: Collector, tmp_path: Path) -> None:
    """A store that does not answer is an error of the features, and of the request."""
    bench = TracedBench(tmp_path, collector.url, rate=1)
    bench.reader.failure = Unavailable("the store is away")
    assert bench.ask(PATH)[0] == 503
    bench.traces.close()
    failed = {span.name: span.status.code for span in collector.spans}
    assert failed == {"features": 2, "POST /v1/models/{model}/predict": 2}


def test_every_line_of_a_request_has_its_ids(collector: Collector, tmp_path: Path) -> None:
    """Also those that are logged where nobody knows the request, such as beside a fallback."""
    bench = TracedBench(tmp_path, collector.url, rate=0)
    bench.reader.failure = RuntimeError("unforeseen")
    with json_lines("tondo.serving") as lines:
        assert bench.marked("01") == 500
        logging.getLogger("tondo.serving").warning("between requests")
    bench.traces.close()
    of_request, between = lines()
    assert of_request["request_id"] == "r-1"
    assert of_request["traceparent"].startswith(f"00-{TRACE}-")
    assert between.keys() == {"time", "level", "logger", "message"}


def test_without_a_collector_nothing_is_wrapped(
    tondo_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The replica is made of the bare parts, as if there were no traces."""
    monkeypatch.setitem(sys.modules, "tondo.serving.tracing.tracer", None)
    made: Any = create_replica(open_platform(), Exporter())
    assert made.http is made.app
    assert made.predictor._log is made.log


def test_a_replica_is_wrapped_if_there_is_a_collector(
    tondo_home: Path, monkeypatch: pytest.MonkeyPatch, collector: Collector
) -> None:
    """By the settings alone."""
    monkeypatch.setenv("TONDO_TRACES_URL", collector.url)
    made = create_replica(open_platform(), Exporter())
    assert made.http is not made.app
