"""The HTTP connections that a process keeps open between calls."""

from __future__ import annotations

import atexit
import os
from functools import cache
from typing import TYPE_CHECKING

from tondo.app.access.json_requests import default_ssl_context

if TYPE_CHECKING:
    from ssl import SSLContext

    import httpx

_IDLE_S = 3.0
"""Servers close idle connections after 5 s or more. A request that crossed that would fail."""


def shared_client(*, uses_proxies: bool) -> httpx.Client:
    """Returns a client for all threads and keys. Never close it, or set its headers."""
    from urllib.request import getproxies

    return _open_client(default_ssl_context(), tuple(getproxies().items()) if uses_proxies else ())


@cache
def _open_client(context: SSLContext, proxies: tuple[tuple[str, str], ...]) -> httpx.Client:
    from http.cookiejar import CookieJar, DefaultCookiePolicy

    import httpx

    client = httpx.Client(
        verify=context,
        trust_env=bool(proxies),
        cookies=CookieJar(DefaultCookiePolicy(allowed_domains=())),  # callers must not share any
        limits=httpx.Limits(max_keepalive_connections=32, keepalive_expiry=_IDLE_S),
    )
    atexit.register(client.close)
    return client


if hasattr(os, "register_at_fork"):  # two processes would read each other's responses
    os.register_at_fork(after_in_child=_open_client.cache_clear)
