"""Makes blocking calls from a thread that may run an event loop, as a notebook's does."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context


def outside_event_loop[**P, T](function: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
    """Calls a function that refuses to run inside an event loop, such as ``asyncio.run``."""
    if not _has_event_loop():
        return function(*args, **kwargs)
    with ThreadPoolExecutor(1) as pool:
        return pool.submit(copy_context().run, lambda: function(*args, **kwargs)).result()


def _has_event_loop() -> bool:
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        return False
    return True
