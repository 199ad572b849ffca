"""Speeds up large imports by keeping the garbage collector out of them."""

from __future__ import annotations

import atexit
import gc
import sys
from collections.abc import Iterator
from contextlib import contextmanager

_ALLOCATIONS_PER_COLLECTION = 50_000


def collect_garbage_rarely() -> None:
    """Tunes the collector for one of Tondo's own processes that imports as it goes, then exits.

    By default, it scans the modules again and again while they load, and several times at exit.
    """
    gc.set_threshold(_ALLOCATIONS_PER_COLLECTION)
    atexit.register(_prepare_exit)


def _prepare_exit() -> None:
    if "duckdb" in sys.modules:
        gc.unfreeze()  # DuckDB prints every object of its own that was not collected
    else:
        gc.freeze()


@contextmanager
def fast_imports() -> Iterator[None]:
    """Pauses garbage collection, then exempts all existing objects from future collections.

    Modules live until the process exits, and scanning them takes a fifth of the import time. Use
    this only while one of Tondo's own processes starts, never in a user's program.
    """
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        atexit.register(_prepare_exit)
        if was_enabled:
            gc.enable()
