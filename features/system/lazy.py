"""Lazy imports, which keep command startup fast."""

from __future__ import annotations

import sys
from importlib import import_module

TYPE_CHECKING = False  # importing `typing` would take longer than this module
if TYPE_CHECKING:
    from collections.abc import Callable
    from typing import Any


def lazy_exports(
    package: str, on_unknown: Callable[[str, str], None] | None = None
) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Returns a package's ``__getattr__`` and ``__dir__``, which import names on first use.

    The names are those that the package imports under ``if TYPE_CHECKING``.
    ``on_unknown(package, name)`` can raise a more helpful error for any other name.
    """
    known: dict[str, str] = {}

    def modules_by_name() -> dict[str, str]:
        if not known:
            with open(str(sys.modules[package].__file__), "rb") as file:
                known.update(exported_names(file.read(), package))
        return known

    def get_attribute(name: str) -> Any:
        if name[0] != "_" and name in modules_by_name():
            return getattr(import_module(known[name]), name)
        if on_unknown is not None and is_mistaken_name(package, name):
            on_unknown(package, name)
        raise AttributeError(f"module {package!r} has no attribute {name!r}")

    return get_attribute, lambda: sorted({*vars(sys.modules[package]), *modules_by_name()})


def exported_names(source: bytes, package: str) -> dict[str, str]:
    """Returns the module of each name that a package's ``__init__.py`` exports lazily."""
    import ast

    return {
        alias.name: f"{package}.{node.module}" if node.level else str(node.module)
        for block in ast.parse(source).body
        if isinstance(block, ast.If)
        for node in block.body
        if isinstance(node, ast.ImportFrom)
        for alias in node.names
    }


def is_mistaken_name(package: str, name: str) -> bool:
    """Whether a missing attribute is a mistake, and not a probe by a tool or by ``import``."""
    from importlib.util import find_spec

    return name.isidentifier() and name[0] != "_" and find_spec(f"{package}.{name}") is None
