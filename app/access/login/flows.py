"""The two ways to sign in: by a browser on this machine, or on any other device.

A browser sends its answer to a port of this machine: the authorization code flow, with PKCE
(RFC 7636) over a loopback redirect (RFC 8252). On another device, the user enters a short code: the
device flow (RFC 8628).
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

from tondo.app.access.login.client import Client, Tokens, refusal
from tondo.app.errors import Conflict, Unavailable
from tondo.features.durations import SECOND
from tondo.features.system.clock import Clock
from tondo.serving.errors import Unauthorized

_HOST = "127.0.0.1"
_PATIENCE_SECONDS = 300.0
_DONE = b"Tondo has received the answer. You can close this page and return to the terminal.\n"
_STRANGE = b"This is not the answer that Tondo waits for.\n"


def by_browser(client: Client, open_page: Callable[[str], object], port: int = 0) -> Tokens:
    """Signs in on a page that the user opens; any free port receives the answer by default.

    Raises Unauthorized if the provider refuses, and Unavailable if there is no answer in time.
    """
    import httpx

    state, nonce, verifier = (secrets.token_urlsafe(32) for _ in range(3))
    challenge = urlsafe_b64encode(sha256(verifier.encode()).digest()).rstrip(b"=").decode()
    with _answers(port, state) as (redirect, answers):
        page = httpx.URL(client.address("authorization_endpoint")).copy_merge_params(
            {
                **client.parameters,
                "response_type": "code",
                "redirect_uri": redirect,
                "state": state,
                "nonce": nonce,
                "code_challenge": challenge,
                "code_challenge_method": "S256",
            }
        )
        open_page(str(page))
        try:
            answer = answers.get(timeout=_PATIENCE_SECONDS)
        except Empty:
            what = f"no sign-in within {_PATIENCE_SECONDS:.0f} seconds"
            raise Unavailable(what, "Run the command again.") from None
    if "code" not in answer:
        raise refusal(answer)
    answered = client.post(
        "token_endpoint",
        grant_type="authorization_code",
        code=answer["code"],
        redirect_uri=redirect,
        code_verifier=verifier,
    )
    return client.tokens(answered, nonce=nonce)


@contextmanager
def _answers(port: int, state: str) -> Iterator[tuple[str, Queue[Mapping[str, str]]]]:
    """The address for the browser's answer, and the answers with that state."""
    answers: Queue[Mapping[str, str]] = Queue()

    class Receiver(BaseHTTPRequestHandler):
        timeout = 10

        def do_GET(self) -> None:
            sent = dict(parse_qsl(urlsplit(self.path).query))
            is_ours = secrets.compare_digest(sent.get("state", "").encode(), state.encode())
            self.send_response(200 if is_ours else 400)
            self.send_header("content-type", "text/plain; charset=utf-8")
            self.end_headers()
            self.wfile.write(_DONE if is_ours else _STRANGE)
            if is_ours:
                answers.put(sent)

        def log_message(self, format: str, *arguments: Any) -> None:
            """Prints nothing: the address of the request has the code in it."""

    try:
        server = ThreadingHTTPServer((_HOST, port), Receiver)
    except OSError as error:
        raise Conflict(
            f"port {port} cannot be used: {error.strerror}", "Choose another one with --port."
        ) from None
    with server:
        thread = Thread(target=server.serve_forever, args=(0.05,), daemon=True)
        thread.start()
        try:
            yield f"http://{_HOST}:{server.server_port}", answers
        finally:
            server.shutdown()
            thread.join()


DEVICE_ENDPOINT = "device_authorization_endpoint"
_GRANT = "urn:ietf:params:oauth:grant-type:device_code"
_USUAL_SECONDS = 5
_LONGEST = 1_800


def by_device(
    client: Client,
    show: Callable[[str], object],
    clock: Clock,
    wait: Callable[[float], object] = time.sleep,
) -> Tokens:
    """Shows where to sign in with which code, and waits until that is done.

    Raises Unauthorized if the provider refuses, or the code expires.
    """
    status, began = client.post(DEVICE_ENDPOINT, **client.parameters)
    if status != 200 or not began.get("device_code") or not began.get("user_code"):
        raise refusal(began)
    show(f"On any device, open {began.get('verification_uri')}")
    show(f"and enter the code {began['user_code']}")
    pause = _seconds(began.get("interval"), _USUAL_SECONDS)
    end = clock.now() + int(_seconds(began.get("expires_in"), _LONGEST) * SECOND)
    while clock.now() < end:
        wait(pause)
        answer = client.post(
            "token_endpoint", grant_type=_GRANT, device_code=str(began["device_code"])
        )
        match answer[1].get("error"):
            case "authorization_pending":
                pass
            case "slow_down":
                pause += _USUAL_SECONDS
            case _:
                return client.tokens(answer)
    raise Unauthorized("the code was not entered in time", "Run the command again.")


def _seconds(value: object, usual: float) -> float:
    """A number of seconds from the provider, if it is one that makes sense."""
    return value if isinstance(value, int | float) and 0 < value <= _LONGEST else usual
