"""Waits for a condition on a Redis server."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable


def wait_for(is_done: Callable[[], bool]) -> None:
    """Returns once it is."""
    deadline = time.monotonic() + 60
    while not is_done():
        assert time.monotonic() < deadline
        threading.Event().wait(0.02)
