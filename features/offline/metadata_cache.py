"""Lets the steps of one command share the metadata of snapshots, which is slow to decode."""

from __future__ import annotations

from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

_CACHE: ContextVar[dict[Hashable, Any]] = ContextVar("metadata")


@contextmanager
def sharing_metadata() -> Iterator[None]:
    """Keeps metadata until the block ends. Over a longer time, snapshots expire or are replaced."""
    token = _CACHE.set(metadata_cache())
    try:
        yield
    finally:
        _CACHE.reset(token)


def metadata_cache() -> dict[Hashable, Any]:
    """Returns the shared cache, or an empty one outside ``sharing_metadata``."""
    return _CACHE.get({})
