"""Aliases top-level imports such as ``features`` to ``tondo.features``.

Programs written for release 0.1 use these short names. Both names resolve to the same module
object, but a user's package with the same name takes precedence.

This file runs at interpreter startup wherever Tondo is installed, so it only imports modules that
Python has already loaded.
"""

from __future__ import annotations

import importlib
import os
import sys

TYPE_CHECKING = False  # importing `typing` would take longer than this module
if TYPE_CHECKING:
    from collections.abc import Sequence
    from importlib.machinery import ModuleSpec
    from types import CodeType, ModuleType

PACKAGES = frozenset({"actors", "app", "features", "genai_gateway", "serving", "training"})
_MOVED_MODULES = {
    # These names were public in release 0.1.
    "app.bench": "examples.bench",
    "app.demo": "examples.demo",
    # Ray outlives an upgrade, and uses these names to start proxies, replicas and queued jobs.
    "app.lifecycle": "app.cluster.service",
    "app.platform.job_clients": "app.installation.jobs.clients",
    "app.platform": "app.installation",
    "app.surface": "app.runs.commands",
    "features.child_process": "features.system.child_process",
    "features.ray_internals": "features.system.ray_internals",
}
"""Maps old module names to new names, without the ``tondo.`` prefix. The first match wins."""
_ROOT = os.path.dirname(os.path.dirname(os.path.abspath(__file__)))


def install() -> None:
    """Installs the import hook and replaces modules already imported under a short name."""
    if any(isinstance(finder, _ShortNameFinder) for finder in sys.meta_path):
        return
    sys.meta_path.insert(0, _ShortNameFinder())
    for name, module in list(sys.modules.items()):
        if name.partition(".")[0] in PACKAGES and _is_tondo_module(module):
            sys.modules[name] = importlib.import_module(_full_name(name))


class _ShortNameFinder:
    """An import hook that resolves short names, so that no module is loaded twice."""

    def find_spec(
        self, name: str, path: Sequence[str] | None = None, target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Finds the user's package with this name, falling back to Tondo's."""
        package = name.partition(".")[0]
        if package not in PACKAGES and (package != "tondo" or _full_name(name) == name):
            return None
        if name == package:
            user_spec = self._find_user_package(name)
            if user_spec is not None:
                return user_spec
        elif not _is_tondo_module(sys.modules.get(package)):
            return None
        from importlib.util import find_spec, spec_from_loader

        spec = find_spec(_full_name(name))
        return spec_from_loader(name, self) if spec else None  # type: ignore[arg-type]

    def create_module(self, spec: ModuleSpec) -> ModuleType | None:
        """Uses default module creation; ``exec_module`` replaces the result."""
        return None

    def exec_module(self, module: ModuleType) -> None:
        """Replaces the placeholder with the module imported by its full name."""
        sys.modules[module.__name__] = importlib.import_module(_full_name(module.__name__))

    def get_code(self, name: str) -> CodeType | None:
        """Returns the module's code object, which ``python -m`` requires."""
        from importlib.util import find_spec

        spec = find_spec(_full_name(name))
        loader = spec.loader if spec else None
        code: CodeType | None = loader.get_code(_full_name(name)) if loader else None  # type: ignore[attr-defined]
        return code

    def _find_user_package(self, name: str) -> ModuleSpec | None:
        search_paths = [path for path in sys.path if os.path.abspath(path) != _ROOT]
        for finder in sys.meta_path:
            spec = None if finder is self else finder.find_spec(name, search_paths)
            if spec is not None and (spec.origin or _has_code(spec.submodule_search_locations)):
                return spec
        return None


def _full_name(name: str) -> str:
    """Returns a Tondo module's current fully qualified name."""
    short_name = name.removeprefix("tondo.")
    for old_name, new_name in _MOVED_MODULES.items():
        if f"{short_name}.".startswith(f"{old_name}."):
            return f"tondo.{new_name}{short_name.removeprefix(old_name)}"
    return name if name == "tondo" else f"tondo.{short_name}"


def _has_code(folders: Sequence[str] | None) -> bool:
    """Returns whether any folder contains Python files, as opposed to only data."""
    return any(name.endswith(".py") for folder in folders or () for name in os.listdir(folder))


def _is_tondo_module(module: ModuleType | None) -> bool:
    path = getattr(module, "__file__", None) or ""
    return path.startswith(_ROOT + os.sep)
