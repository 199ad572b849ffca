"""The clients that measure count whole answers, however they are framed, and whole streams."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from socketserver import StreamRequestHandler, ThreadingTCPServer

import pytest

from tests.support.app.installation import wait_until
from tondo.examples.bench.gateway import ServerUnderTest, measure_streams, run_model_server
from tondo.examples.bench.load import (
    LoadTarget,
    OpenLoopLoad,
    background_load,
    build_client,
    run_closed_loop,
    run_open_loop,
)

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


@pytest.fixture(scope="module")
def client(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The load generator, compiled."""
    return build_client(tmp_path_factory.mktemp("client"))


@contextmanager
def serving(parts: list[bytes]) -> Iterator[tuple[int, list[int]]]:
    """A server that gives this answer, part by part; its port, and a place for every request."""
    asked: list[int] = []

    class Handler(StreamRequestHandler):
        disable_nagle_algorithm = True

        def handle(self) -> None:
            """Answers one request after another until the client leaves, in whatever midst."""
            with suppress(ConnectionError):
                while self.rfile.readline():
                    self._answer()

        def _answer(self) -> None:
            while self.rfile.readline().strip():
                pass
            self.rfile.read(2)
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
def test_an_answer_in_parts_counts_once(client: Path, parts: list[bytes]) -> None:
    """Every request has one answer, but for those under way at the end; none is an error."""
    with serving(parts) as (port, asked):
        measured = run_closed_loop(client, target(port), 2, 0.3)
    assert measured["requests"] > 0
    assert (measured["errors"], measured["reconnects"]) == (0, 0)
    assert len(asked) - 2 <= measured["requests"] <= len(asked)


def test_what_is_not_200_is_an_error(client: Path) -> None:
    """A refusal is counted, not taken for an answer."""
    with serving(REFUSED) as (port, _):
        measured = run_closed_loop(client, target(port), 2, 0.3)
    assert measured["errors"] == measured["requests"] > 0


def test_who_waits_for_a_connection_waits_for_an_answer(client: Path) -> None:
    """Everybody is due at once and asked one by one: the last has waited for all the others."""
    with serving(SIZED) as (port, asked):
        measured = run_open_loop(client, target(port), OpenLoopLoad(1e6, 50, connections=1))
    assert (measured["requests"], measured["errors"], len(asked)) == (50, 0, 50)
    assert measured["max_us"] > 1e6 * measured["seconds"] / 2


def test_a_flood_is_ended(client: Path) -> None:
    """Load in the background tells what came of it; what was still to come is no error."""
    with (
        serving(SIZED) as (port, asked),
        background_load(client, target(port), OpenLoopLoad(100, 1_000_000, connections=2)) as ended,
    ):
        wait_until(lambda: asked, 60, "a request")
        measured = ended()
    assert 0 <= measured["requests"] <= len(asked)
    assert measured["errors"] == 0


def test_streams_are_whole_or_not(client: Path) -> None:
    """A stream counts with all its words; one with fewer, or with an error in its place, not."""
    with run_model_server() as url:

        def read(path: str) -> dict[str, int]:
            arm = ServerUnderTest(f"{url}{path}/chat/completions")
            return measure_streams(client, arm, "m", 50, at_once=8, words=16)

        whole = read("/16/1")
        assert (whole["requests"], whole["whole"]) == (50, 50)
        assert 0 < whole["first_p50_us"] <= whole["first_p99_us"]
        assert 0 < whole["gap_p50_us"] <= whole["gap_p99_us"]
        assert 0 < whole["delay_p50_us"] <= whole["delay_p99_us"] <= whole["max_us"]
        assert read("/15/0")["whole"] == 0
        assert read("/17/0")["whole"] == 0
