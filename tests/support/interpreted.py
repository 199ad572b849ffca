"""Loads the source of a compiled module, so that a test can compare the two."""

from __future__ import annotations

import importlib.util
from functools import cache
from pathlib import Path
from types import ModuleType

import tondo


@cache
def interpreted(module: ModuleType) -> ModuleType:
    """Returns a second copy of a module of Tondo, which the interpreter runs."""
    source = Path(tondo.__path__[0], *module.__name__.split(".")[1:]).with_suffix(".py")
    spec = importlib.util.spec_from_file_location(f"interpreted_{source.stem}", source)
    copy = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(copy)
    return copy
