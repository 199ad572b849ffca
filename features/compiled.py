"""Loads the C extension as ``native``, which is None if Tondo was built without a C compiler.

Everything works without it, but a prediction takes about 50% longer, and a stream of many
different entities several times as long.
"""

from __future__ import annotations

from importlib import import_module
from typing import Any

native: Any
try:
    native = import_module("tondo.features.native")
except ImportError:
    native = None
