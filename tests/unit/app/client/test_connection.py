"""The headers and bodies of a remote client's requests."""

from __future__ import annotations

import json
import math
import threading
from contextlib import nullcontext
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import httpx
import pytest

import tondo
from tondo.app.client.connection import Connection
from tondo.app.errors import BadInput

URL = "https://tondo.example.com"


@pytest.fixture
def sent(monkeypatch):
    options = {}
    response = nullcontext(httpx.Response(200, json={}))
    monkeypatch.setattr(
        httpx.Client, "stream", lambda *_, **given: options.update(given) or response
    )
    return options


def test_a_key_from_a_file_works_and_is_never_shown(sent):
    tondo.connect(URL, "secret\n").models()
    assert sent["headers"]["Authorization"] == "Bearer secret"
    with pytest.raises(BadInput) as error:
        tondo.connect(URL, "secret\nmore").models()
    assert "secret" not in str(error.value)


def test_nan_and_infinity_are_sent_as_by_a_local_client(sent, reported):
    tondo.connect(URL, "key").predict("m", request={"remote_nan": math.nan, "b": math.inf})
    assert repr(json.loads(sent["content"])["request"]) == "{'remote_nan': nan, 'b': inf}"
    assert "is NaN" in "\n".join(map(str, reported))


def test_calls_share_a_connection_but_no_key_or_cookie():
    seen = []

    class Server(BaseHTTPRequestHandler):
        protocol_version = "HTTP/1.1"

        def do_GET(self):
            seen.append(
                (self.client_address, self.headers["Authorization"], self.headers["Cookie"])
            )
            self.send_response_only(200)
            self.send_header("Set-Cookie", "session=first")
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", "2")
            self.send_header("Connection", "keep-alive" if len(seen) == 1 else "close")
            self.end_headers()
            self.wfile.write(b"{}")

    with ThreadingHTTPServer(("127.0.0.1", 0), Server) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        for key in "ab":
            Connection(f"http://127.0.0.1:{server.server_port}", key, timeout_s=30).ask(
                "GET", "/me"
            )
    assert seen == [(seen[0][0], "Bearer a", None), (seen[0][0], "Bearer b", None)]
