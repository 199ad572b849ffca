"""Writes URLs as paths that DuckDB cannot normalize."""

from __future__ import annotations

REMOTE_PREFIX = "lake://"
"""Marks a URL that DuckDB reads through the lake's file systems, without its own extensions."""


def encode_url(url: str) -> str:
    """Returns the path by which DuckDB reads a URL."""
    return REMOTE_PREFIX + url.encode().hex()


def decode_url(path: str) -> str:
    """Reverses ``encode_url``. The prefix is optional."""
    return bytes.fromhex(path.removeprefix(REMOTE_PREFIX)).decode()
