"""Makes the packages in a model's ``requirements`` importable in the processes that train it."""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Sequence
from pathlib import Path

from tondo.features.errors import BadInput


class Requirements(tuple[str, ...]):
    """Pinned packages. Unpickling them activates them, which is how a worker gets them."""

    __slots__ = ()

    def __reduce__(self) -> tuple[Callable[[Sequence[str]], Requirements], tuple[list[str]]]:
        return activate_requirements, ([*self],)


def activate_requirements(requirements: Sequence[str]) -> Requirements:
    """Puts packages first on this process's import path, after installing them if necessary.

    Raises DefinitionError unless each pins one version, and BadInput if they cannot be installed.
    """
    if requirements and (folder := _install(requirements)) and sys.path[:1] != [str(folder)]:
        sys.path[:] = [str(folder), *(each for each in sys.path if each != str(folder))]
        importlib.invalidate_caches()
    return Requirements(requirements)


def _install(requirements: Sequence[str]) -> Path | None:
    from tondo.features.system.requirements import install_requirements
    from tondo.features.user_code.capture.resources import check_requirements

    pins = check_requirements(list(requirements))
    return install_requirements(pins, "model", inherits_path=True, shares_installed=True)


def pinned_versions(requirements: Sequence[str]) -> dict[str, str]:
    """Returns the version of each required package."""
    from tondo.features.user_code.capture.resources import package_name

    return {package_name(each.strip()): each.partition("==")[2].strip() for each in requirements}


def check_loaded_versions(family: str, requirements: Sequence[str]) -> None:
    """Raises BadInput if this process has imported another version, which it cannot replace."""
    from importlib.metadata import distributions

    for name, version in pinned_versions(requirements).items():
        for package in distributions(name=name):
            if (found := package.version.partition("+")[0]) == version.partition("+")[0]:
                continue
            files = {str(package.locate_file(file)) for file in package.files or ()}
            if any(vars(each).get("__file__") in files for each in _loaded_modules()):
                raise BadInput(
                    f"{family} requires {name}=={version}, but this process has already imported "
                    f"version {found}",
                    f'Require "{name}=={found}". If only your own code imports it, train in a new '
                    "process.",
                )


def _loaded_modules() -> list[object]:
    return [each for each in [*sys.modules.values()] if hasattr(each, "__dict__")]
