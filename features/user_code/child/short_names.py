"""Lets stored code import ``tondo.features`` as ``features``, as release 1.0 allowed.

Stored code cannot be edited, because its digest identifies it. So the processes that run it resolve
the short names, to the same module objects. A user's package with such a name takes precedence.
"""

from __future__ import annotations

import importlib
import os
import sys
from contextlib import contextmanager

TYPE_CHECKING = False  # importing `typing` would slow down the start of every function
if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from importlib.machinery import ModuleSpec
    from types import ModuleType

PACKAGES = frozenset({"actors", "app", "features", "genai_gateway", "serving", "training"})
_ROOT = os.path.abspath(os.path.join(__file__, *[os.pardir] * 4))


def accept_short_names() -> None:
    """Resolves short names from now on, since a function may import them when it is called."""
    if _ACCEPTING not in sys.meta_path:
        sys.meta_path.insert(0, _ACCEPTING)


@contextmanager
def refuse_short_names() -> Iterator[None]:
    """Makes short names raise ModuleNotFoundError, even if this process has run stored code."""
    names = [*sys.modules] if PACKAGES & sys.modules.keys() else []
    aliases = {name: sys.modules.pop(name) for name in names if _is_alias(name)}
    sys.meta_path.insert(0, _REFUSING)
    try:
        yield
    finally:
        sys.meta_path.remove(_REFUSING)
        sys.modules.update(aliases)


class _ShortNameFinder:
    """An import hook for the names in ``PACKAGES`` and their submodules."""

    def __init__(self, *, accepts: bool) -> None:
        self._accepts = accepts

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Finds the user's package with this name, falling back to Tondo's."""
        if name in PACKAGES:
            if spec := _find_user_package(name):
                return spec
            if not self._accepts:
                raise ModuleNotFoundError(f"No module named {name!r}", name=name)
        elif not _is_alias(name.partition(".")[0]):
            return None
        from importlib.util import find_spec, spec_from_loader

        return spec_from_loader(name, self) if find_spec(f"tondo.{name}") else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        """Uses default module creation; ``exec_module`` replaces the result."""
        return None

    def exec_module(self, module: ModuleType) -> None:
        """Replaces the placeholder with the module imported by its full name."""
        sys.modules[module.__name__] = importlib.import_module(f"tondo.{module.__name__}")


_ACCEPTING, _REFUSING = _ShortNameFinder(accepts=True), _ShortNameFinder(accepts=False)


def _is_alias(name: str) -> bool:
    is_short = name.partition(".")[0] in PACKAGES
    return is_short and getattr(sys.modules.get(name), "__name__", "") == f"tondo.{name}"


def _find_user_package(name: str) -> ModuleSpec | None:
    """Skips a checkout's own folders, which would hide a package without ``__init__.py``."""
    search_paths = [path for path in sys.path if os.path.abspath(path) != _ROOT]
    for finder in sys.meta_path:
        if not isinstance(finder, _ShortNameFinder):
            spec = finder.find_spec(name, search_paths)
            if spec is not None and (spec.origin or _has_code(spec.submodule_search_locations)):
                return spec
    return None


def _has_code(folders: Sequence[str] | None) -> bool:
    """Returns whether any folder contains Python files, as opposed to only data."""
    return any(name.endswith(".py") for folder in folders or () for name in os.listdir(folder))
