"""Profiles predictions, both in a running replica and in the request handler alone.

py-spy samples the replicas' active threads under load. Each sample is attributed to the innermost
frame that belongs to a known component, and CPU time is split proportionally. The handler's steps
are timed separately in this process, using sequential requests to the deployed model. The remaining
request time is spent in HAProxy, uvicorn, Ray Serve and the kernel.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from tondo.app.errors import Unavailable
from tondo.examples.bench.cpu import ProcessGroup, measure_cpu
from tondo.examples.bench.load import (
    MAX_CONNECTIONS,
    LoadTarget,
    OpenLoopLoad,
    measure_peak_throughput,
    run_open_loop,
)
from tondo.examples.bench.report import Json
from tondo.serving.capacity.busy import BUSY_LOOP
from tondo.serving.inputs.body import parse_json, read_request
from tondo.serving.inputs.call import Call
from tondo.serving.models.model import LoadedModel
from tondo.serving.web.shell import PredictionApp

_DURATION_S = 10
_SAMPLE_RATE_HZ = 200
"""Samples per second for each process."""
_ROUNDS = 15

_COMPONENTS_BY_PATH: Mapping[str, str] = {
    "serving/web/response_buffering.py": "send the response",
    "serving/web/short_requests.py": "HTTP",
    "serving/web/ready_requests.py": "HTTP",
    "uvicorn/": "HTTP",
    "serving/prediction_logs/": "prediction log",
    "serving/monitoring/": "metrics",
    "ray/util/metrics.py": "metrics",
    "serving/admission/": "admission and deadline",
    "serving/capacity/": "admission and deadline",
    "features/system/deadline.py": "admission and deadline",
    "training/package/columns.py": "matrix",
    "training/package/": "model",
    "serving/inputs/": "read the request",
    "features/": "features",
    "serving/": "routing, key, answer",
}
"""Maps source paths to components. The first match wins."""
_OTHER_COMPONENT = "event loop, network, Ray"


def profile_predictions(target: LoadTarget, groups: Mapping[str, ProcessGroup]) -> Json:
    """Returns CPU time per prediction (µs) by component, measured at half of peak load."""
    rate = measure_peak_throughput(target, 6_000, MAX_CONNECTIONS)["requests_per_s"] / 2
    # Run the load longer than the profile to allow for py-spy's startup time.
    load = OpenLoopLoad(rate, round(1.3 * rate * _DURATION_S))
    replicas = groups["replicas"]
    with tempfile.TemporaryDirectory(prefix="tondo-profile-") as folder:
        files = {process.pid: Path(folder, str(process.pid)) for process in replicas}
        profilers = [_start_profiler(pid, file) for pid, file in files.items()]
        usage = measure_cpu(lambda: run_open_loop(target, load), groups)
        for profiler in profilers:
            profiler.wait()
        profiles = [file.read_text() for file in files.values() if file.exists()]
    request_count = usage.measured["requests"]
    replica_us, proxy_us = usage.us_per_request("replicas"), usage.us_per_request("haproxy")
    return {
        "requests": request_count,
        "errors": usage.measured["errors"],
        "requests_per_s": round(rate, 1),
        "cpu_us_per_prediction": round(replica_us + proxy_us, 1),
        "haproxy_cpu_us": proxy_us,
        "replicas_cpu_us": replica_us,
        "by_part": split_by_component("".join(profiles).splitlines(), replica_us),
    }


def split_by_component(stacks: Iterable[str], total: float) -> dict[str, float]:
    """Splits ``total`` across components in proportion to their samples, largest first.

    ``stacks`` uses the folded format: frames from outermost to innermost, then a sample count.
    """
    counts = Counter[str]()
    for line in stacks:
        stack, _, samples = line.rpartition(" ")
        counts[_find_component(stack.split(";"))] += int(samples)
    time_per_sample = total / max(counts.total(), 1)
    return {
        component: round(samples * time_per_sample, 1)
        for component, samples in counts.most_common()
    }


def _find_component(frames: list[str]) -> str:
    """Returns the component of the innermost frame that matches a known path."""
    for frame in reversed(frames):
        for path, component in _COMPONENTS_BY_PATH.items():
            if path in frame:
                return component
    return _OTHER_COMPONENT


def _start_profiler(pid: int, file: Path) -> subprocess.Popen[bytes]:
    search_path = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", "")])
    program = shutil.which("py-spy", path=search_path)
    if program is None:
        raise Unavailable("profiling requires py-spy", "Run: pip install py-spy")
    command = [program, "record", "--pid", str(pid), "--output", str(file), "--format", "raw"]
    command += ["--duration", str(_DURATION_S), "--rate", str(_SAMPLE_RATE_HZ), "--nolineno"]
    # If py-spy paused threads to sample them, they would all appear active.
    command.append("--nonblocking")
    return subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL)


def time_handler_steps(
    app: PredictionApp, model: LoadedModel, target: LoadTarget
) -> dict[str, float]:
    """Returns the microseconds per request for each step; ``handler`` is the total."""
    return asyncio.run(_time_steps(app, model, target))  # the handler requires an event loop


async def _time_steps(
    app: PredictionApp, model: LoadedModel, target: LoadTarget
) -> dict[str, float]:
    now, plan = time.time_ns() // 1_000, model.plan

    requests = [read_request(parse_json(body)) for body in target.bodies]
    inputs = [(plan.rows(request), [request.at or now]) for request in requests]
    features = [model.reader.read(*read_args) for read_args in inputs]
    times = {
        "read the request": await _time_step(
            lambda body: plan.read(parse_json(body), now), target.bodies
        ),
        "features": await _time_step(lambda read_args: model.reader.read(*read_args), inputs),
        "matrix": await _time_step(model.matrix, features),
        "model": await _time_step(
            lambda matrix: model.runtime.predict(matrix).tolist(), [*map(model.matrix, features)]
        ),
    }
    handler_us = await _time_step(lambda body: _call_handler(app, target, body), target.bodies)
    times["the rest: routing, key, log, metrics, answer"] = handler_us - sum(times.values())
    return {name: round(us, 1) for name, us in (times | {"handler": handler_us}).items()}


async def _time_step(step: Callable[[Any], Any], inputs: Sequence[Any]) -> float:
    """Returns the mean time per input (µs), using each input's fastest round.

    Yields to the event loop before each call, so that the handler does not have to yield while it
    is being timed.
    """
    best_times_ns = [1 << 63] * len(inputs)
    for _ in range(_ROUNDS):
        for index, item in enumerate(inputs):
            await BUSY_LOOP.wait_until_unblocked()
            start_ns = time.perf_counter_ns()
            step(item)
            best_times_ns[index] = min(best_times_ns[index], time.perf_counter_ns() - start_ns)
    return sum(best_times_ns) / len(best_times_ns) / 1_000


def _call_handler(app: PredictionApp, target: LoadTarget, body: bytes) -> None:
    headers = {
        b"host": b"localhost",
        b"authorization": f"Bearer {target.key}".encode(),
        b"content-type": b"application/json",
        b"content-length": b"%d" % len(body),
    }
    call = Call(urlsplit(target.url).path, headers, body)
    call.came = time.perf_counter_ns()
    response = app.at_once(call)
    if response is None or response[0] != 200:
        raise RuntimeError(f"the handler failed or did not respond synchronously: {response}")
