"""Runs HTTP load tests, each in a process of its own."""

from __future__ import annotations

import json
import pickle
import select
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field
from itertools import zip_longest
from urllib.parse import urlsplit

from tondo.app.errors import Unavailable
from tondo.examples.bench import load_generator
from tondo.examples.bench.load_generator import Job
from tondo.examples.bench.report import Json

SEED = 5
MAX_CONNECTIONS = 8
"""The number of closed-loop connections needed to saturate a server."""
_UNLIMITED_RATE = 1e6
_IDLE_PRIORITY_PREFIX = ("chrt", "-i", "0")


@dataclass(frozen=True, slots=True)
class LoadTarget:
    """A server URL and the request bodies to cycle through, each with its own path if given."""

    url: str
    bodies: Sequence[bytes]
    key: str = ""
    kind: str = "application/json"
    headers: Sequence[str] = ()
    paths: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class OpenLoopLoad:
    """A load that sends requests at random times without waiting for responses.

    ``rate`` is the mean requests per second. ``words`` is the length of a complete stream.
    ``limits`` maps latencies (µs) to shares of the requests; the load ends once more are so slow.
    """

    rate: float
    requests: int
    connections: int = 64
    words: int = 0
    limits: Mapping[int, float] = field(default_factory=dict)


def _request_bytes(target: LoadTarget, body: bytes, path: str | None) -> bytes:
    """Serializes an HTTP POST request."""
    parts = urlsplit(target.url)
    lines = [
        f"POST {path or parts.path or '/'} HTTP/1.1",
        f"Host: {parts.netloc}",
        *([f"Authorization: Bearer {target.key}"] if target.key else []),
        *target.headers,
        f"Content-Type: {target.kind}",
        f"Content-Length: {len(body)}",
    ]
    return "\r\n".join([*lines, "", ""]).encode() + body


def run_closed_loop(target: LoadTarget, connections: int, seconds: float) -> Json:
    """Runs a closed-loop load test: each connection waits for a response before sending again."""
    with _run_generator(_closed_loop_job(target, connections, seconds)) as process:
        return _read_result(process)


def run_closed_loops(target: LoadTarget, seconds: float) -> dict[int, Json]:
    """Warms up the server, then measures it with one connection and with several."""
    run_closed_loop(target, MAX_CONNECTIONS, 0.5)
    return {count: run_closed_loop(target, count, seconds) for count in (1, MAX_CONNECTIONS)}


def run_open_loop(target: LoadTarget, load: OpenLoopLoad) -> Json:
    """Measures latency from each request's scheduled time. A missing response is an error."""
    with _run_generator(_open_loop_job(target, load)) as process:
        return _read_result(process)


def measure_peak_throughput(target: LoadTarget, requests: int, connections: int) -> Json:
    """Measures peak throughput by scheduling all requests at once. Ignore the latencies."""
    return run_open_loop(target, OpenLoopLoad(_UNLIMITED_RATE, requests, connections))


def require_complete(stats: Json) -> Json:
    """Returns a load test's results. Raises Unavailable if any response took a shortcut."""
    if stats["errors"] or stats["degraded"]:
        raise Unavailable(
            f"{stats['errors']} requests failed and {stats['degraded']} were degraded",
            "Run the benchmark again on an idle machine.",
        )
    return stats


@contextmanager
def background_load(target: LoadTarget, load: OpenLoopLoad) -> Iterator[Callable[[], Json]]:
    """Runs a load in the background; the yielded function stops it and returns its results.

    The generator simulates remote clients, so it runs at idle CPU priority.
    """
    with _run_generator(_open_loop_job(target, load), _IDLE_PRIORITY_PREFIX) as process:
        assert process.stdout is not None
        process.stdout.readline()  # wait until connected; stopping earlier gives no results

        def stop() -> Json:
            process.send_signal(signal.SIGTERM)
            return _read_result(process)

        yield stop


def _closed_loop_job(target: LoadTarget, connections: int, seconds: float) -> Job:
    parts = urlsplit(target.url)
    return {
        "address": (str(parts.hostname), parts.port or 80),
        "requests": [
            _request_bytes(target, *each) for each in zip_longest(target.bodies, target.paths)
        ],
        "connections": connections,
        "seconds": seconds,
        "arrivals": None,
        "words": 0,
    }


def _open_loop_job(target: LoadTarget, load: OpenLoopLoad) -> Job:
    job = _closed_loop_job(target, load.connections, load.requests / load.rate)
    job["arrivals"] = {
        "count": load.requests,
        "rate": load.rate,
        "seed": SEED,
        "limits": load.limits,
    }
    job["words"] = load.words
    return job


@contextmanager
def _run_generator(job: Job, prefix: Sequence[str] = ()) -> Iterator[subprocess.Popen[bytes]]:
    """Runs the load generator until the end of the block."""
    if not hasattr(select, "epoll"):
        raise Unavailable("the load generator needs Linux", "Run this benchmark on Linux.")
    command = [*prefix, sys.executable, "-I", "-S", load_generator.__file__]
    with tempfile.TemporaryFile() as file:
        pickle.dump(job, file)
        file.seek(0)
        with subprocess.Popen(command, stdin=file, stdout=subprocess.PIPE) as process:
            try:
                yield process
            finally:
                process.kill()


def _read_result(process: subprocess.Popen[bytes]) -> Json:
    output, _ = process.communicate()
    if process.returncode:
        raise Unavailable("the load generator failed", "Check that the server is running.")
    result: Json = json.loads(output)
    return result
