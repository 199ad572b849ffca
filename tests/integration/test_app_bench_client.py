"""The clients that measure count whole answers, however they are framed, and whole streams."""

from __future__ import annotations

import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from http.client import parse_headers
from socketserver import StreamRequestHandler, ThreadingTCPServer

import pytest

from tests.support.app.installation import wait_until
from tondo.app.errors import Unavailable
from tondo.examples.bench.gateway import ServerUnderTest, measure_streams, run_model_server
from tondo.examples.bench.load import (
    LoadTarget,
    OpenLoopLoad,
    background_load,
    measure_peak_throughput,
    run_closed_loop,
    run_open_loop,
)
from tondo.examples.bench.load_generator import _Response

pytestmark = pytest.mark.thorough

SIZED = [b"HTTP/1.1 200 OK\r\nContent-Le", b'ngth: 10\r\n\r\n{"a": ', b"[1]}"]
CHUNKED = [
    b"HTTP/1.1 200 OK\r\ntransfer-encoding: chunked\r\n\r\n",
    b'4\r\n{"a"\r\n',
    b"6\r\n: [1]}\r\n0\r\n",
    b"\r\n",
]
LONG = [b"HTTP/1.1 200 OK\r\ncontent-length: 200000\r\n\r\n", bytes(200_000)]
REFUSED = [b"HTTP/1.1 503 Service Unavailable\r\ncontent-length: 0\r\n\r\n"]


@contextmanager
def serving(parts: list[bytes], keep_alive: bool = True) -> Iterator[tuple[int, list[int]]]:
    """A server that gives this answer, part by part; its port, and a place for every request."""
    asked: list[int] = []

    class Handler(StreamRequestHandler):
        disable_nagle_algorithm = True

        def handle(self) -> None:
            """Answers one request after another until the client leaves, in whatever midst."""
            with suppress(ConnectionError):
                while self.rfile.readline():
                    self._answer()
                    if not keep_alive:
                        return

        def _answer(self) -> None:
            self.rfile.read(int(parse_headers(self.rfile)["Content-Length"]))
            asked.append(1)
            for part in parts:
                self.wfile.write(part)
                self.wfile.flush()

    with ThreadingTCPServer(("127.0.0.1", 0), Handler) as server:
        server.daemon_threads = True
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield server.server_address[1], asked
        finally:
            server.shutdown()
            thread.join()


def target(port: int) -> LoadTarget:
    """What is asked: bytes that are no text."""
    return LoadTarget(f"http://127.0.0.1:{port}/p", [b"\0\n"])


@pytest.mark.parametrize("parts", [SIZED, CHUNKED, LONG], ids=["sized", "chunked", "long"])
def test_an_answer_in_parts_counts_once(parts: list[bytes]) -> None:
    """Every request has one answer, but for those under way at the end; none is an error."""
    with serving(parts) as (port, asked):
        measured = run_closed_loop(target(port), 2, 0.3)
    assert measured["requests"] > 0
    assert (measured["errors"], measured["reconnects"]) == (0, 0)
    assert len(asked) - 2 <= measured["requests"] <= len(asked)


def test_what_is_not_200_is_an_error() -> None:
    """A refusal is counted, not taken for an answer."""
    with serving(REFUSED) as (port, _):
        measured = run_closed_loop(target(port), 2, 0.3)
    assert measured["errors"] == measured["requests"] > 0
    assert measured["served_max_us"] == 0 < measured["max_us"]


def test_who_waits_for_a_connection_waits_for_an_answer() -> None:
    """Everybody is due at once and asked one by one: the last has waited for all the others."""
    with serving(SIZED) as (port, asked):
        measured = run_open_loop(target(port), OpenLoopLoad(1e6, 50, connections=1))
    assert (measured["requests"], measured["errors"], len(asked)) == (50, 0, 50)
    assert measured["max_us"] > 1e6 * measured["seconds"] / 2


def test_an_open_loop_keeps_to_its_rate() -> None:
    with serving(SIZED) as (port, _):
        measured = run_open_loop(target(port), OpenLoopLoad(400, 200))
    assert (measured["requests"], measured["errors"]) == (200, 0)
    assert 0.4 < measured["seconds"] < 10
    assert 0 < measured["client_cpu_s"] < measured["seconds"] / 2  # it sleeps between requests


def test_a_load_ends_once_its_limits_cannot_hold() -> None:
    with serving(SIZED) as (port, _):
        missed = run_open_loop(target(port), OpenLoopLoad(1e6, 200, 1, limits={0: 0.1}))
        held = run_open_loop(target(port), OpenLoopLoad(1e6, 200, 1, limits={10**9: 0}))
    assert (missed["requests"], held["requests"]) == (21, 200)


def test_a_request_larger_than_the_send_buffer_is_sent_whole() -> None:
    with serving(SIZED) as (port, _):
        measured = measure_peak_throughput(replace(target(port), bodies=[bytes(1 << 24)]), 3, 1)
    assert (measured["requests"], measured["errors"]) == (3, 0)


def test_a_dropped_request_is_an_error_and_the_load_goes_on() -> None:
    with serving(SIZED[:2], keep_alive=False) as (port, _):
        measured = measure_peak_throughput(target(port), 5, 2)
    assert (measured["requests"], measured["errors"], measured["reconnects"]) == (0, 5, 5)


def test_a_server_that_is_gone_is_reported() -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        with pytest.raises(Unavailable, match="load generator failed"):
            run_closed_loop(target(closed.getsockname()[1]), 1, 0.1)


@pytest.mark.parametrize("level", [0, 2])
def test_a_response_is_understood_wherever_it_is_split(level: int) -> None:
    body = b'{"degradation":{"level":%d}}' % level
    sized = b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body)
    chunked = CHUNKED[0] + b"%x\r\n%s\r\n0\r\n\r\n" % (len(body), body)
    for text in (sized, chunked):
        for split in range(1, len(text)):
            response = _Response()
            assert [response.feed(text[:split]), response.feed(text[split:])] == [False, True]
            assert (response.is_ok, response.is_degraded) == (True, level > 0)


def test_a_flood_is_ended() -> None:
    """Load in the background tells what came of it; what was still to come is no error."""
    with (
        serving(SIZED) as (port, asked),
        background_load(target(port), OpenLoopLoad(100, 1_000_000, connections=2)) as ended,
    ):
        wait_until(lambda: asked, 60, "a request")
        measured = ended()
    assert 0 <= measured["requests"] <= len(asked)
    assert measured["errors"] == 0


def test_streams_are_whole_or_not() -> None:
    """A stream counts with all its words; one with fewer, or with an error in its place, not."""
    with run_model_server() as url:

        def read(path: str) -> dict[str, int]:
            arm = ServerUnderTest(f"{url}{path}/chat/completions")
            return measure_streams(arm, "m", 50, at_once=8, words=16)

        whole = read("/16/1")
        assert (whole["requests"], whole["whole"]) == (50, 50)
        assert 0 < whole["first_p50_us"] <= whole["first_p99_us"]
        assert 0 < whole["gap_p50_us"] <= whole["gap_p99_us"]
        assert 0 < whole["delay_p50_us"] <= whole["delay_p99_us"] <= whole["max_us"]
        assert read("/15/0")["whole"] == 0
        assert read("/17/0")["whole"] == 0
