"""What compiled code needs from the interpreter."""

from __future__ import annotations

import ctypes
from collections.abc import Callable

hide_from_collector: Callable[[object], None] = ctypes.PYFUNCTYPE(None, ctypes.py_object)(
    ("PyObject_GC_UnTrack", ctypes.pythonapi)
)
"""Stops the garbage collector from scanning a container, which must not be part of a cycle.

A full cache has millions of objects. Scanning them would stop a replica for most of a second.
"""


def share_gil() -> None:
    """Lets a waiting thread run. Only interpreted code does that, so a long loop calls this."""
