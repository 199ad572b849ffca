"""An object storage on a bad day.

Every request fails or is slow when it is first sent. Clients have to send it again, and what they
wrote must then be there once, and whole. Or all data that they send meet the same fault.
"""

from __future__ import annotations

import http.client
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import cycle

from pyarrow.fs import S3FileSystem

from tests.servers.storage import _KEY, _REGION, _SECRET, StorageServer

BUSY, LOST, SLOW, REFUSED, HELD = "busy", "lost", "slow", "refused", "held"
_SLOW_SECONDS = 0.05
_STALLED_SECONDS, _CUT_SECONDS = 2, 0.2
_REFUSAL = b"<Error><Code>AccessDenied</Code><Message>Access denied.</Message></Error>"
_BUSY_ANSWER = b"<Error><Code>SlowDown</Code><HostId>%s</HostId></Error>" % (b"a" * 300)


class FaultyStorage(ThreadingHTTPServer):
    """Passes requests on to a storage, except for the first attempt of each.

    That is answered with 503, loses its connection in the midst of its body, or waits. ``writes``
    is what happens to all requests with data instead: one of these, an answer with 403, or nothing
    until the client is gone. ``held`` is set once that has begun.
    """

    daemon_threads = True

    def __init__(self, upstream: int, faults: Sequence[str]) -> None:
        super().__init__(("127.0.0.1", 0), _Request)
        self.upstream = upstream
        self.writes = ""
        self.held = threading.Event()
        self.arrived: dict[str, list[tuple[str, str]]] = {}
        self.first_attempts = cycle(faults)
        self.seen: set[tuple[str, str]] = set()
        self._choosing = threading.Lock()
        threading.Thread(target=self.serve_forever, args=(0.05,), daemon=True).start()

    def environment(self, server: StorageServer) -> dict[str, str]:
        """The variables by which clients find this one in place of the storage behind it."""
        here = f":{self.server_port}"
        variables = server.environment.items()
        return {name: value.replace(f":{server.port}", here) for name, value in variables}

    def fault(self, method: str, path: str, has_data: bool) -> str:
        """What happens to this attempt."""
        with self._choosing:
            if self.writes and has_data:
                return self.writes
            if (method, path) in self.seen:
                return ""
            self.seen.add((method, path))
            return next(self.first_attempts, "")

    def files(self) -> S3FileSystem:
        """The content of the storage, with these faults."""
        return S3FileSystem(
            access_key=_KEY,
            secret_key=_SECRET,
            region=_REGION,
            endpoint_override=f"http://127.0.0.1:{self.server_port}",
        )


class _Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    server: FaultyStorage

    def handle_one_request(self) -> None:
        self.raw_requestline = self.rfile.readline(65_537)
        if not self.raw_requestline or not self.parse_request():
            self.close_connection = True
            return
        fault = self.server.fault(self.command, self.path, self._has_body())
        if fault == HELD:
            self.rfile.read(1)
            self.server.held.set()
            self.rfile.read()
        if fault == LOST:
            self.connection.settimeout(_CUT_SECONDS)
            with suppress(TimeoutError):
                self.rfile.read(1 if self._has_body() else 0)
        if fault in (LOST, HELD):
            self.close_connection = True
            return
        self.connection.settimeout(_STALLED_SECONDS)
        try:
            body = self._body()
        except TimeoutError:  # Azure's client first goes on with a body that was cut off
            self._answer(408, [], b"")
            self.close_connection = True
            return
        self.connection.settimeout(None)
        if fault == BUSY:
            self._answer(503, [], b"" if self.command == "HEAD" else _BUSY_ANSWER)
            return
        if fault == REFUSED:
            self._answer(403, [], _REFUSAL)
            return
        if fault == SLOW:
            time.sleep(_SLOW_SECONDS)
        self._pass_on(body)

    def _has_body(self) -> bool:
        return int(self.headers.get("Content-Length", 0)) > 0 or "Transfer-Encoding" in self.headers

    def _body(self) -> bytes:
        if "Transfer-Encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        chunks = []
        while size := int(self.rfile.readline(), 16):
            chunks.append(self.rfile.read(size))
            self.rfile.readline()
        self.rfile.readline()
        return b"".join(chunks)

    def _pass_on(self, body: bytes) -> None:
        if self.headers.get("Content-Range") == "bytes */*":
            # Google's client asks what has arrived; fake-gcs-server would take that for the end.
            self._answer(308, self.server.arrived.get(self.path, []), b"")
            return
        upstream = http.client.HTTPConnection("127.0.0.1", self.server.upstream)
        upstream.putrequest(self.command, self.path, skip_host=True, skip_accept_encoding=True)
        for name, value in self.headers.items():
            if name.lower() not in ("content-length", "expect", "transfer-encoding"):
                upstream.putheader(name, value)
        upstream.putheader("Content-Length", str(len(body)))
        upstream.endheaders(body)
        answer = upstream.getresponse()
        if answer.status == 308:
            self.server.arrived[self.path] = [("Range", answer.headers["Range"])]
        self._answer(answer.status, answer.getheaders(), answer.read())
        upstream.close()

    def _answer(self, status: int, headers: list[tuple[str, str]], body: bytes) -> None:
        self.send_response_only(status)
        given = {name.lower(): value for name, value in headers}
        if self.command != "HEAD" or "content-length" not in given:
            given["content-length"] = str(len(body))
        if "location" in given:
            here = f":{self.server.server_port}/"
            given["location"] = given["location"].replace(f":{self.server.upstream}/", here)
        for name, value in given.items():
            if name not in ("connection", "transfer-encoding"):
                self.send_header(name, value)
        self.end_headers()
        self.wfile.write(body)


@contextmanager
def faulty_storage(
    server: StorageServer, faults: Sequence[str] = (BUSY, LOST, SLOW)
) -> Iterator[FaultyStorage]:
    """The same storage with faults of first attempts, gone afterwards."""
    faulty = FaultyStorage(server.port, faults)
    try:
        yield faulty
    finally:
        faulty.shutdown()
        faulty.server_close()
