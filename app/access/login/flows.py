"""The browser and device sign-in flows.

The browser flow is the authorization code flow with PKCE (RFC 7636) and a loopback redirect (RFC
8252). In the device flow (RFC 8628), the user enters a short code on another device.
"""

from __future__ import annotations

import secrets
import time
from base64 import urlsafe_b64encode
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from queue import Empty, Queue
from threading import Thread
from typing import Any
from urllib.parse import parse_qsl, urlsplit

from tondo.app.access.login.client import OidcClient, Tokens, sign_in_error
from tondo.app.errors import Conflict, Unavailable
from tondo.features.durations import SECOND
from tondo.features.system.clock import Clock
from tondo.serving.errors import Unauthorized

_REDIRECT_HOST = "127.0.0.1"
_BROWSER_TIMEOUT_S = 300.0
_RECEIVED_PAGE = b"Sign-in response received. You can close this page and return to the terminal.\n"
_MISMATCH_PAGE = b"This response does not match the sign-in in progress.\n"


def run_browser_flow(
    client: OidcClient, open_page: Callable[[str], object], port: int = 0
) -> Tokens:
    """Signs in through a browser, which redirects to ``port`` (default: any free port).

    Raises Unauthorized if the provider rejects the sign-in, and Unavailable on timeout.
    """
    import httpx

    state, nonce, code_verifier = (secrets.token_urlsafe(32) for _ in range(3))
    code_challenge = (
        urlsafe_b64encode(sha256(code_verifier.encode()).digest()).rstrip(b"=").decode()
    )
    with _redirect_server(port, state) as (redirect_uri, callbacks):
        authorization_url = httpx.URL(
            client.endpoint_url("authorization_endpoint")
        ).copy_merge_params(
            {
                **client.parameters,
                "response_type": "code",
                "redirect_uri": redirect_uri,
                "state": state,
                "nonce": nonce,
                "code_challenge": code_challenge,
                "code_challenge_method": "S256",
            }
        )
        open_page(str(authorization_url))
        try:
            callback_query = callbacks.get(timeout=_BROWSER_TIMEOUT_S)
        except Empty:
            message = f"sign-in timed out after {_BROWSER_TIMEOUT_S:.0f} seconds"
            raise Unavailable(message, "Run the command again.") from None
    if "code" not in callback_query:
        raise sign_in_error(callback_query)
    response = client.post(
        "token_endpoint",
        grant_type="authorization_code",
        code=callback_query["code"],
        redirect_uri=redirect_uri,
        code_verifier=code_verifier,
    )
    return client.extract_tokens(response, nonce=nonce)


@contextmanager
def _redirect_server(port: int, state: str) -> Iterator[tuple[str, Queue[Mapping[str, str]]]]:
    """Runs a local OAuth redirect server, yielding its URL and a queue of valid callbacks."""
    callbacks: Queue[Mapping[str, str]] = Queue()

    class Receiver(BaseHTTPRequestHandler):
        timeout = 10

        def do_GET(self) -> None:
            query = dict(parse_qsl(urlsplit(self.path).query))
            state_matches = secrets.compare_digest(query.get("state", "").encode(), state.encode())
            self.send_response(200 if state_matches else 400)
            self.send_header("content-type", "text/plain; charset=utf-8")
            self.end_headers()
            self.wfile.write(_RECEIVED_PAGE if state_matches else _MISMATCH_PAGE)
            if state_matches:
                callbacks.put(query)

        def log_message(self, format: str, *arguments: Any) -> None:
            """Disables logging, because the request URL contains the authorization code."""

    try:
        server = ThreadingHTTPServer((_REDIRECT_HOST, port), Receiver)
    except OSError as error:
        raise Conflict(
            f"cannot listen on port {port}: {error.strerror}", "Choose another port with --port."
        ) from None
    with server:
        thread = Thread(target=server.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        try:
            yield f"http://{_REDIRECT_HOST}:{server.server_port}", callbacks
        finally:
            server.shutdown()
            thread.join()


DEVICE_ENDPOINT = "device_authorization_endpoint"
_DEVICE_GRANT_TYPE = "urn:ietf:params:oauth:grant-type:device_code"
_POLL_INTERVAL_S = 5
_MAX_WAIT_S = 1_800


def run_device_flow(
    client: OidcClient,
    show_message: Callable[[str], object],
    clock: Clock,
    wait: Callable[[float], object] = time.sleep,
) -> Tokens:
    """Shows a verification URL and code, and polls until the user has signed in.

    Raises Unauthorized if the provider rejects the sign-in or the code expires.
    """
    status, grant = client.post(DEVICE_ENDPOINT, **client.parameters)
    if status != 200 or not grant.get("device_code") or not grant.get("user_code"):
        raise sign_in_error(grant)
    show_message(f"On any device, open {grant.get('verification_uri')}")
    show_message(f"and enter the code {grant['user_code']}")
    interval_s = _duration_or_default(grant.get("interval"), _POLL_INTERVAL_S)
    deadline = clock.now() + int(
        _duration_or_default(grant.get("expires_in"), _MAX_WAIT_S) * SECOND
    )
    while clock.now() < deadline:
        wait(interval_s)
        response = client.post(
            "token_endpoint", grant_type=_DEVICE_GRANT_TYPE, device_code=str(grant["device_code"])
        )
        match response[1].get("error"):
            case "authorization_pending":
                pass
            case "slow_down":
                interval_s += _POLL_INTERVAL_S
            case _:
                return client.extract_tokens(response)
    raise Unauthorized("the sign-in code expired before it was entered", "Run the command again.")


def _duration_or_default(value: object, default: float) -> float:
    """Returns ``value`` if it is a valid number of seconds to wait, otherwise ``default``."""
    return value if isinstance(value, int | float) and 0 < value <= _MAX_WAIT_S else default
