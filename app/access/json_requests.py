"""HTTP requests to external servers that return JSON."""

from __future__ import annotations

from collections.abc import Mapping
from functools import cache
from ssl import SSLContext
from typing import Any

from tondo.app.access.private_urls import is_loopback_url
from tondo.app.errors import Unavailable

SECONDS = 5.0
"""The connect and read timeout, in seconds."""
JsonReply = tuple[int, Mapping[str, Any]]


def request_json(url: str, hint: str, form: Mapping[str, str] | None = None) -> JsonReply:
    """Sends a GET, or a POST if ``form`` is given, and returns the status and JSON body.

    Raises Unavailable with ``hint`` if the request fails or the body is not a JSON object.
    """
    import httpx

    try:
        response = httpx.request(
            "GET" if form is None else "POST",
            url,
            data=form,
            timeout=SECONDS,
            trust_env=not is_loopback_url(url),  # a proxy cannot reach this machine's own addresses
            verify=default_ssl_context(),
        )
        body = response.json()
    except (httpx.HTTPError, httpx.InvalidURL, ValueError) as error:
        raise Unavailable(f"request to {url} failed: {error}", tls_hint(error) or hint) from None
    if not isinstance(body, dict):
        raise Unavailable(f"{url} did not return a JSON object", hint)
    return response.status_code, body


def tls_hint(error: Exception) -> str:
    """Returns the next step if a request failed because of TLS, or ""."""
    reason = str(error)
    if "CERTIFICATE_VERIFY_FAILED" not in reason:
        return ""
    if "mismatch" in reason:
        return "In the URL, use a host name that the server's certificate contains."
    if "expired" in reason or "not yet valid" in reason:
        return "Renew the server's certificate, or correct this machine's clock."
    return "If the server has a private CA, set SSL_CERT_FILE to a file with that CA's certificate."


@cache
def default_ssl_context() -> SSLContext:
    """Returns a cached SSL context, since loading CA certificates is slower than most requests."""
    import httpx

    return httpx.create_ssl_context()
