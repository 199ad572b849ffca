"""Finds the highest rate of random arrivals that a server answers within the latency limits."""

from __future__ import annotations

from collections.abc import Callable

from tondo.examples.bench.load import LoadTarget, OpenLoopLoad, run_closed_loop, run_open_loop
from tondo.examples.bench.report import Json

MAX_P95_US, MAX_P99_US = 10_000, 25_000
_CONNECTIONS = 256
_BISECTIONS, _PROBE_FRACTION, _MIN_PROBE_S = 5, 1 / 30, 1.0
_STEP_DOWN, _MAX_ATTEMPTS = 0.8, 8

Trial = Callable[[float, float], Json]
"""Sends requests at a rate for some seconds, and returns the load test's results."""


def measure_steady_rate(target: LoadTarget, seconds: float) -> Json | None:
    """Returns the results of the fastest run that held the limits for ``seconds``, if any did."""

    def trial(rate: float, length_s: float) -> Json:
        count, limits = round(rate * length_s) + 1, {MAX_P95_US: 0.05, MAX_P99_US: 0.01}
        return run_open_loop(target, OpenLoopLoad(rate, count, _CONNECTIONS, limits=limits))

    closed_loops = (run_closed_loop(target, _CONNECTIONS // 4, _MIN_PROBE_S) for _ in range(4))
    peak = max(loop["requests_per_s"] for loop in closed_loops)
    return find_steady_rate(trial, peak, seconds)


def find_steady_rate(trial: Trial, peak: float, seconds: float) -> Json | None:
    """Bisects below ``peak`` with short runs, and then steps down until a whole run holds.

    Short runs miss rare pauses, so they only say where to begin. One pause is enough to fail a
    short run, which would cap the result, so a rate is given up only after two.
    """
    low, high = 0.0, peak
    for _ in range(_BISECTIONS):
        rate = (low + high) / 2
        probes = (trial(rate, max(seconds * _PROBE_FRACTION, _MIN_PROBE_S)) for _ in range(2))
        low, high = (rate, high) if any(map(holds_limits, probes)) else (low, rate)
    for attempt in range(_MAX_ATTEMPTS):
        if holds_limits(run := trial((low or high) * _STEP_DOWN**attempt, seconds)):
            return run
    return None


def holds_limits(run: Json) -> bool:
    """Whether a run was fast enough. A refused or degraded request does not count as served."""
    is_complete = not (run["errors"] or run["degraded"])
    return bool(is_complete and run["p95_us"] < MAX_P95_US and run["p99_us"] < MAX_P99_US)
