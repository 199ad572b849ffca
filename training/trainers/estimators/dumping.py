"""Pickles an estimator for loading in a separate model process."""

from __future__ import annotations

import sys
import sysconfig
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from pickle import PicklingError
from types import ModuleType
from typing import Any

from tondo.features.system.project_folders import find_import_roots
from tondo.training.package.mlflow import MLFLOW_CODE_FOLDER
from tondo.training.trainers.estimators.opaque import find_custom_code


def dump_estimator(estimator: Any, file: Path) -> None:
    """Pickles an estimator, embedding any custom code that the model process cannot import."""
    import joblib

    names = {
        getattr(code, "__module__", None) or "builtins" for code in find_custom_code(estimator)
    }
    local_modules = [name for name in sorted(names) if not _is_installed(name)]
    if not local_modules:
        with suppress(PicklingError, AttributeError):  # a lambda, or a nested function
            joblib.dump(estimator, file)
            return
    try:
        import cloudpickle
    except ImportError:  # joblib has its own copy before version 1.6
        from joblib.externals import cloudpickle
    with ExitStack() as stack:
        # Include the project's other modules, since custom code may import helpers from them.
        for module in project_modules(local_modules):
            cloudpickle.register_pickle_by_value(module)
            stack.callback(cloudpickle.unregister_pickle_by_value, module)
        file.write_bytes(cloudpickle.dumps(estimator))


def _is_installed(name: str) -> bool:
    """Whether a module is in the standard library, installed, or bundled with the model."""
    file = getattr(sys.modules.get(name), "__file__", None)
    if file is None or name == "__main__":
        return name in sys.stdlib_module_names
    is_stdlib = Path(file).is_relative_to(sysconfig.get_path("stdlib"))
    return is_stdlib or not {"site-packages", "dist-packages", MLFLOW_CODE_FOLDER}.isdisjoint(
        Path(file).parts
    )


def project_modules(names: Sequence[str]) -> list[ModuleType]:
    """Returns all imported modules that belong to the same projects as the named modules."""
    files = {name: getattr(module, "__file__", None) for name, module in [*sys.modules.items()]}
    projects = {
        find_import_roots(Path(file))[1]
        for name in names
        if (file := files.get(name)) and not _is_installed(name)
    }
    return [
        sys.modules[name]
        for name, file in files.items()
        if file
        and any(Path(file).is_relative_to(project) for project in projects)
        and sys.modules[name].__name__ == name
        and name.partition(".")[0] != "tondo"
        and not _is_installed(name)
    ]
