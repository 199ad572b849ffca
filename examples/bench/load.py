"""Builds and runs the HTTP load generator, which is written in C to minimize its CPU use."""

from __future__ import annotations

import json
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from tondo.app.errors import Unavailable
from tondo.examples.bench.report import Json

SEED = 5
MAX_CONNECTIONS = 8
"""The number of closed-loop connections needed to saturate a server."""
_UNLIMITED_RATE = 1e6
_IDLE_PRIORITY_PREFIX = ("chrt", "-i", "0")


@dataclass(frozen=True, slots=True)
class LoadTarget:
    """A server URL and the request bodies to cycle through."""

    url: str
    bodies: Sequence[bytes]
    key: str = ""
    kind: str = "application/json"
    headers: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class OpenLoopLoad:
    """A load that sends requests at random times without waiting for responses.

    ``rate`` is the mean requests per second. ``words`` is the length of a complete stream.
    """

    rate: float
    requests: int
    connections: int = 64
    words: int = 0

    @property
    def numbers(self) -> tuple[float, ...]:
        """The command-line arguments for the load generator."""
        return self.connections, self.requests / self.rate, self.rate, SEED, self.words


def build_client(folder: Path) -> Path:
    """Compiles the load generator; raises Unavailable if the machine has no C compiler."""
    compiler = shutil.which("cc")
    if compiler is None:
        raise Unavailable(
            "cannot build the load generator: no C compiler (cc) found", "Install gcc or clang."
        )
    source, client = Path(__file__).with_name("load.c"), folder / "load"
    subprocess.run([compiler, "-O2", "-o", client, source, "-lm"], check=True)
    return client


def _request_bytes(target: LoadTarget, body: bytes) -> bytes:
    """Serializes an HTTP POST request."""
    parts = urlsplit(target.url)
    lines = [
        f"POST {parts.path or '/'} HTTP/1.1",
        f"Host: {parts.netloc}",
        *([f"Authorization: Bearer {target.key}"] if target.key else []),
        *target.headers,
        f"Content-Type: {target.kind}",
        f"Content-Length: {len(body)}",
    ]
    return "\r\n".join([*lines, "", ""]).encode() + body


def run_closed_loop(client: Path, target: LoadTarget, connections: int, seconds: float) -> Json:
    """Runs a closed-loop load test: each connection waits for a response before sending again."""
    with _run_generator(client, target, (connections, seconds)) as process:
        return _read_result(process)


def run_closed_loops(client: Path, target: LoadTarget, seconds: float) -> dict[int, Json]:
    """Warms up the server, then measures it with one connection and with several."""
    run_closed_loop(client, target, MAX_CONNECTIONS, 0.5)
    return {
        count: run_closed_loop(client, target, count, seconds) for count in (1, MAX_CONNECTIONS)
    }


def run_open_loop(client: Path, target: LoadTarget, load: OpenLoopLoad) -> Json:
    """Measures latency from each request's scheduled time. A missing response is an error."""
    with _run_generator(client, target, load.numbers) as process:
        return _read_result(process)


def measure_peak_throughput(
    client: Path, target: LoadTarget, requests: int, connections: int
) -> Json:
    """Measures peak throughput by scheduling all requests at once. Ignore the latencies."""
    return run_open_loop(client, target, OpenLoopLoad(_UNLIMITED_RATE, requests, connections))


def require_complete(stats: Json) -> Json:
    """Returns a load test's results. Raises Unavailable if any response took a shortcut."""
    if stats["errors"] or stats["degraded"]:
        raise Unavailable(
            f"{stats['errors']} requests failed and {stats['degraded']} were degraded",
            "Run the benchmark again on an idle machine.",
        )
    return stats


@contextmanager
def background_load(
    client: Path, target: LoadTarget, load: OpenLoopLoad
) -> Iterator[Callable[[], Json]]:
    """Runs a load in the background; the yielded function stops it and returns its results.

    The generator simulates remote clients, so it runs at idle CPU priority.
    """
    with _run_generator(client, target, load.numbers, _IDLE_PRIORITY_PREFIX) as process:
        assert process.stdout is not None
        process.stdout.readline()  # wait until connected; stopping earlier gives no results

        def stop() -> Json:
            process.send_signal(signal.SIGTERM)
            return _read_result(process)

        yield stop


@contextmanager
def _run_generator(
    client: Path, target: LoadTarget, arguments: Sequence[float], prefix: Sequence[str] = ()
) -> Iterator[subprocess.Popen[bytes]]:
    """Runs the load generator until the end of the block."""
    parts = urlsplit(target.url)
    connections, seconds, *extra_args = map(str, arguments)
    with tempfile.NamedTemporaryFile(dir=client.parent) as file:
        for body in target.bodies:
            request = _request_bytes(target, body)
            file.write(b"%d\n%s" % (len(request), request))
        file.flush()
        command = [
            str(client),
            str(parts.hostname),
            str(parts.port),
            connections,
            seconds,
            file.name,
        ]
        with subprocess.Popen([*prefix, *command, *extra_args], stdout=subprocess.PIPE) as process:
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
