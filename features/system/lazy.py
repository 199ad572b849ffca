"""Lazy imports, which keep command startup fast."""

from __future__ import annotations

import sys
from importlib import import_module

TYPE_CHECKING = False  # importing `typing` would take longer than this module
if TYPE_CHECKING:
    from collections.abc import Callable, Mapping
    from typing import Any


def lazy_exports(
    package: str, names: Mapping[str, str], on_unknown: Callable[[str, str], None] | None = None
) -> tuple[Callable[[str], Any], Callable[[], list[str]]]:
    """Returns a package's ``__getattr__`` and ``__dir__``, which import names on first use.

    ``names`` maps each module to its space-separated exports. A module outside the package starts
    with a dot. ``on_unknown(package, name)`` can raise a more helpful error for any other name.
    """
    module_by_name = {name: module for module, exports in names.items() for name in exports.split()}

    def get_attribute(name: str) -> Any:
        if name not in module_by_name:
            if on_unknown is not None and is_mistaken_name(package, name):
                on_unknown(package, name)
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        value = getattr(import_module(f".{module_by_name[name]}", package), name)
        setattr(sys.modules[package], name, value)
        return value

    return get_attribute, lambda: sorted({*vars(sys.modules[package]), *module_by_name})


def is_mistaken_name(package: str, name: str) -> bool:
    """Whether a missing attribute is a mistake, and not a probe by a tool or by ``import``."""
    from importlib.util import find_spec

    return name.isidentifier() and name[0] != "_" and find_spec(f"{package}.{name}") is None
