"""Loads the C extension as ``native``, which is None if Tondo was built without a C compiler.

Everything works without it, but predictions, and streams of many different entities, take several
times as long.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any

MISSING_MESSAGE = "Tondo was built without its C module, so predictions and streams are slower"
BUILD_HINT = "Install a C compiler and Python's headers, then build and install Tondo again."

native: Any
try:
    native = import_module("tondo.features.native")
except ImportError:
    native = None
