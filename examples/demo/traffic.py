"""Sends prediction requests over HTTP and summarizes the responses."""

from __future__ import annotations

import threading
import time
from collections import Counter
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from itertools import cycle
from typing import Any

import httpx
import numpy as np
import orjson

from tondo.app.installation.compose import Platform
from tondo.app.installation.http import open_client

Body = Mapping[str, Any]
_MIN_CONSECUTIVE_RESPONSES = 10


@dataclass(frozen=True, slots=True)
class TimedResponse:
    """A prediction response; ``ms`` is its latency and ``problem`` is empty on success."""

    ms: float
    version: int = 0
    level: int = 0
    prediction: float | None = None
    problem: str = ""


PredictFunction = Callable[[Body], TimedResponse]


@dataclass(frozen=True, slots=True)
class TrafficStats:
    """Response statistics; ``undegraded`` counts responses at degradation level 0."""

    requests: int
    failures: int
    undegraded: int
    p50_ms: float
    p95_ms: float
    versions: dict[str, int]
    problems: list[str]


def summarize_responses(responses: Sequence[TimedResponse]) -> TrafficStats:
    """Summarizes responses as counts and latency percentiles."""
    successes = [response for response in responses if not response.problem]
    p50, p95 = (
        np.percentile([response.ms for response in successes], [50, 95])
        if successes
        else (0.0, 0.0)
    )
    problems = Counter(response.problem for response in responses if response.problem)
    return TrafficStats(
        requests=len(responses),
        failures=len(responses) - len(successes),
        undegraded=sum(response.level == 0 for response in successes),
        p50_ms=float(p50),
        p95_ms=float(p95),
        versions=dict(sorted(Counter(str(response.version) for response in successes).items())),
        problems=[f"{problem} ({count} times)" for problem, count in problems.most_common(3)],
    )


@contextmanager
def open_prediction_client(platform: Platform, model: str) -> Iterator[PredictFunction]:
    """Yields a function that requests a prediction from the service, over one connection."""
    with open_client(platform) as client:

        def predict(body: Body) -> TimedResponse:
            start_time = time.perf_counter()
            try:
                response = client.post(f"/v1/models/{model}/predict", json=body)
            except httpx.HTTPError as error:
                return TimedResponse(
                    _elapsed_ms(start_time), problem=f"{type(error).__name__}: {error}"
                )
            return parse_response(response.status_code, response.content, _elapsed_ms(start_time))

        yield predict


def parse_response(status: int, content: bytes, latency_ms: float) -> TimedResponse:
    """Parses an HTTP response."""
    try:
        data = orjson.loads(content)
        if status == 200:
            level, version = data["degradation"]["level"], data["model"]["version"]
            return TimedResponse(latency_ms, int(version), int(level), data["predictions"][0])
        problem = f"{status}: {data.get('detail') or data.get('title')}"
    except orjson.JSONDecodeError, KeyError, TypeError, AttributeError, IndexError:
        problem = f"{status}: {content[:200]!r}"
    return TimedResponse(latency_ms, problem=problem)


class BackgroundTraffic:
    """Sends requests from a background thread, pausing ``interval_s`` between them."""

    def __init__(
        self, predict: PredictFunction, bodies: Sequence[Body], interval_s: float = 0.05
    ) -> None:
        self._predict = predict
        self._bodies = cycle(bodies)
        self._interval_s = interval_s
        self._responses: list[TimedResponse] = []
        self._stop_event = threading.Event()
        self._thread = threading.Thread(target=self._run, name="tondo:traffic", daemon=True)

    def start(self) -> BackgroundTraffic:
        """Starts sending requests in the background."""
        self._thread.start()
        return self

    def stop(self) -> TrafficStats:
        """Stops after the current request and returns the traffic statistics."""
        self._stop_event.set()
        self._thread.join()
        return summarize_responses(self._responses)

    def wait_for(self, version: int, timeout_s: float = 15.0) -> None:
        """Waits until ``version`` serves ten consecutive requests or the timeout expires."""
        deadline = time.monotonic() + timeout_s
        while time.monotonic() < deadline and not self._stop_event.wait(self._interval_s):
            recent_responses = self._responses[-_MIN_CONSECUTIVE_RESPONSES:]
            if len(recent_responses) == _MIN_CONSECUTIVE_RESPONSES and all(
                response.version == version for response in recent_responses
            ):
                return

    def _run(self) -> None:
        while not self._stop_event.is_set():
            self._responses.append(self._predict(next(self._bodies)))
            self._stop_event.wait(self._interval_s)


def _elapsed_ms(start_time: float) -> float:
    return (time.perf_counter() - start_time) * 1e3
