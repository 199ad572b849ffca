"""``tondo up`` returns only once requests are routed to the control API."""

from __future__ import annotations

import threading
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, HTTPServer

from tests.support.ports import free_port
from tondo.app.api.readiness import wait_for_route


@contextmanager
def proxy(answers):
    """A server that gives these answers in turn, and then repeats the last."""

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            status, body = answers.pop(0) if len(answers) > 1 else answers[0]
            self.send_response(status)
            self.end_headers()
            self.wfile.write(body.encode())

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        yield f"http://127.0.0.1:{server.server_port}"
        server.shutdown()


def test_the_wait_ends_when_the_route_is_listed():
    """Errors of the proxy and the routes of other applications do not end it."""
    listed = (200, '{"/": "tondo", "/api/v1": "tondo-api"}')
    answers = [(503, "draining"), (200, "starting"), (200, '{"/": "tondo"}'), listed]
    with proxy(answers) as url:
        assert wait_for_route(url, "/api/v1", timeout_s=60)
    assert answers == [listed]


def test_the_wait_gives_up():
    """It does so if the route never appears, and if nothing listens."""
    with proxy([(200, '{"/": "tondo"}')]) as url:
        assert not wait_for_route(url, "/api/v1", timeout_s=0.2)
    assert not wait_for_route(f"http://127.0.0.1:{free_port()}", "/api/v1", timeout_s=0)
