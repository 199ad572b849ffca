"""Checks whether a URL is safe to send secrets to."""

from __future__ import annotations

from urllib.parse import urlsplit

LOOPBACK_HOSTS = frozenset({"127.0.0.1", "localhost", "::1"})


def is_secure_url(url: str) -> bool:
    """Checks whether a URL uses HTTPS, or HTTP on a loopback address."""
    scheme, host = _scheme_and_host(url)
    return bool(host) and (scheme == "https" or (scheme == "http" and host in LOOPBACK_HOSTS))


def is_loopback_url(url: str) -> bool:
    """Checks whether a URL's host is a loopback address."""
    return _scheme_and_host(url)[1] in LOOPBACK_HOSTS


def _scheme_and_host(url: str) -> tuple[str, str]:
    try:
        parts = urlsplit(url)
        return parts.scheme, parts.hostname or ""
    except ValueError:
        return "", ""
