"""Waits until the HTTP proxy routes requests to an application."""

from __future__ import annotations

import time

import httpx

_ROUTES_PATH = "/-/routes"
"""The Ray Serve endpoint that lists a proxy's route prefixes."""
_POLL_INTERVAL_S = 0.1
_REQUEST_TIMEOUT_S = 5.0


def wait_for_route(url: str, prefix: str, timeout_s: float) -> bool:
    """Waits until the proxy at ``url`` has a route for ``prefix``; returns False on timeout.

    Until then, requests for that prefix reach the predictors, which return 404.
    """
    deadline = time.monotonic() + timeout_s
    with httpx.Client(base_url=url, timeout=_REQUEST_TIMEOUT_S, trust_env=False) as client:
        while not _has_route(client, prefix):
            if time.monotonic() >= deadline:
                return False
            time.sleep(_POLL_INTERVAL_S)
    return True


def _has_route(client: httpx.Client, prefix: str) -> bool:
    try:
        return prefix in client.get(_ROUTES_PATH).raise_for_status().json()
    except httpx.HTTPError, ValueError:  # the proxy is reloading, or has no routes yet
        return False
