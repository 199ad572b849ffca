"""Tells libraries from project code, and follows the imports of captured code."""

from __future__ import annotations

import ast
import sys
import sysconfig
import tokenize
from functools import cache
from importlib.machinery import ModuleSpec, PathFinder
from importlib.util import find_spec, resolve_name
from pathlib import Path
from types import ModuleType
from typing import Any

from tondo.features.errors import DefinitionError

_STANDARD_LIBRARY = sysconfig.get_path("stdlib")


def is_library(module_name: str) -> bool:
    """Whether an imported module is installed, as opposed to being the user's code."""
    module = sys.modules.get(module_name)
    if module is None or module_name == "__main__":
        return False
    if module_name.partition(".")[0] == "tondo":
        return not module_name.startswith("tondo.examples")
    if module_name.startswith("_tondo_project_"):  # such as an example that Tondo installed
        return False
    location = vars(module).get("__file__") or next(iter(vars(module).get("__path__", ())), None)
    return location is None or is_installed(location)


def project_modules() -> dict[str, ModuleType]:
    """Returns the imported modules that are the user's own code."""
    return {
        name: module
        for name, module in sys.modules.copy().items()
        if type(module) is ModuleType and not is_library(name)
    }


@cache
def is_installed(location: str) -> bool:
    """Whether a path belongs to Python or to an installed package."""
    path = Path(location)
    if {"site-packages", "dist-packages"}.intersection(path.parts):
        return ("tondo", "examples") not in zip(path.parts, path.parts[1:], strict=False)
    return path.is_relative_to(_STANDARD_LIBRARY)


def public_location(value: Any) -> tuple[str, str] | None:
    """Returns the library module and the name that a function or class can be imported from."""
    name = getattr(value, "__name__", None)
    module = getattr(value, "__module__", None) or type(value).__module__
    if not isinstance(name, str) or not isinstance(module, str) or not is_library(module):
        return None
    parts = module.split(".")
    # The shortest path is the least likely to differ between versions of the library.
    prefixes = [".".join(parts[: index + 1]) for index in range(len(parts))]
    for candidate in (parts[0].lstrip("_"), *prefixes):
        if getattr(sys.modules.get(candidate), name, None) is value:
            return candidate, name
    return None


class Imports:
    """Collects the project modules that code imports lazily.

    A module that is imported inside a function is copied whole. It is not run here, because it may
    need requirements that this process lacks.
    """

    def __init__(self, *, allows_tondo: bool = False) -> None:
        self._allows_tondo = allows_tondo
        self.project_modules: dict[str, str] = {}

    def reject_tondo(self, module: str) -> None:
        """Raises DefinitionError if captured code would have to import Tondo."""
        if module.partition(".")[0] == "tondo" and not self._allows_tondo:
            raise DefinitionError(
                f"its code uses {module}, which is not available where the code runs",
                "Use plain Python there, such as timedelta(days=1) instead of days(1).",
            )

    def follow(self, tree: ast.AST, package: str) -> None:
        """Records the imports in a syntax tree, and makes relative ones absolute."""
        for node in ast.walk(tree):
            if isinstance(node, ast.Import):
                for alias in node.names:
                    self._add(alias.name)
            elif isinstance(node, ast.ImportFrom) and (package or not node.level):
                node.module = resolve_name("." * node.level + (node.module or ""), package)
                node.level = 0
                for alias in node.names:
                    self._add(f"{node.module}.{alias.name}")

    def _add(self, dotted_name: str) -> None:
        name, *children = dotted_name.split(".")
        spec = _find_project_module(name)
        if spec is None:
            self.reject_tondo(name)
        while spec is not None:
            self._copy(name, spec)
            if not children or spec.submodule_search_locations is None:
                return
            child = children.pop(0)
            name = f"{name}.{child}"
            spec = PathFinder.find_spec(child, list(spec.submodule_search_locations))

    def _copy(self, name: str, spec: ModuleSpec) -> None:
        is_package = spec.submodule_search_locations is not None
        path = name.replace(".", "/") + ("/__init__.py" if is_package else ".py")
        if path in self.project_modules or spec.origin is None:
            return
        if not spec.origin.endswith(".py"):
            raise DefinitionError(
                f"module {name} is not Python source", "Publish it, and add it to requirements=."
            )
        with tokenize.open(spec.origin) as stream:
            tree = ast.parse(stream.read(), spec.origin)
        self.project_modules[path] = ast.unparse(tree) + "\n"
        self.follow(tree, name if is_package else name.rpartition(".")[0])


def _find_project_module(name: str) -> ModuleSpec | None:
    if name in sys.stdlib_module_names or name in ("tondo", "__main__") or is_library(name):
        return None
    spec = find_spec(name)
    location = spec and (spec.origin or next(iter(spec.submodule_search_locations or ()), None))
    return spec if location and not is_installed(location) else None
