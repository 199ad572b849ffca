"""Requests to servers that are set up by others, and answer with JSON."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from ssl import SSLContext
from typing import Any

from tondo.app.access.private_urls import is_on_loopback
from tondo.app.errors import Unavailable

SECONDS = 5.0
"""How long a server may take to connect, and then to answer."""
Answer = tuple[int, Mapping[str, Any]]


def ask(url: str, hint: str, form: Mapping[str, str] | None = None) -> Answer:
    """The status and the JSON object that answer a GET, or a POST with a form.

    Raises Unavailable with the hint for any other answer.
    """
    import httpx

    try:
        answer = httpx.request(
            "GET" if form is None else "POST",
            url,
            data=form,
            timeout=SECONDS,
            trust_env=not is_on_loopback(url),  # a proxy cannot reach this machine's own addresses
            verify=authorities(),
        )
        body = answer.json()
    except (httpx.HTTPError, httpx.InvalidURL, ValueError) as error:
        raise Unavailable(f"{url} does not answer: {error}", hint) from None
    if not isinstance(body, dict):
        raise Unavailable(f"{url} does not answer with a JSON object", hint)
    return answer.status_code, body


@cache
def authorities() -> SSLContext:
    """Whose certificates are trusted; reading them takes longer than most requests."""
    import httpx

    return httpx.create_ssl_context()
