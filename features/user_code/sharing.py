"""Marks the work in which features, fields and windows share the results of equal calls."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import Any

SHARED_RESULTS: ContextVar[dict[Any, Any] | None] = ContextVar("shared_results", default=None)


@contextmanager
def shared_calls() -> Iterator[None]:
    """Keeps the results of this thread's calls until the outermost such block ends.

    It can also decorate a function, but not a generator.
    """
    results = SHARED_RESULTS.get()
    token = SHARED_RESULTS.set({} if results is None else results)
    try:
        yield
    finally:
        SHARED_RESULTS.reset(token)
