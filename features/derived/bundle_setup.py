"""Makes a bundle's code, files and requirements available to a Ray Data driver and its workers."""

from __future__ import annotations

import importlib
import json
import os
import sys
from pathlib import Path
from typing import Any

from tondo.features.system.fast_imports import fast_imports
from tondo.features.system.requirements import install_requirements
from tondo.features.user_code.bundles import CODE, FILES, MANIFEST
from tondo.features.user_code.child.short_names import accept_short_names
from tondo.features.user_code.locations import bundle_folder, store_variables

_FOLDER_VARIABLE = "_TONDO_DERIVE_BUNDLE"


def bundle_variables(digest: str) -> dict[str, str]:
    """Unpacks and installs a bundle here, and returns the environment for ``activate_bundle``."""
    folder = bundle_folder(digest)
    variables = {**store_variables(), _FOLDER_VARIABLE: str(folder), "TZ": "UTC"}
    if packages := install_requirements(_read_manifest(folder)["requirements"], inherits_path=True):
        # Ray imports some packages before its setup hook runs.
        paths = (str(packages), os.environ.get("PYTHONPATH"))
        variables["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
    return variables


def activate_bundle() -> str:
    """Sets this process's import path and working directory. Returns the ``module:name`` entry."""
    folder = Path(os.environ[_FOLDER_VARIABLE])
    if not os.access(folder, os.R_OK):  # on another node
        folder = bundle_folder(folder.name)
    manifest = _read_manifest(folder)
    packages = install_requirements(manifest["requirements"], inherits_path=True)
    sys.path[:0] = [str(path) for path in (folder / CODE, packages) if path]
    accept_short_names()
    os.chdir(folder / FILES)
    return str(manifest["entry"])


def set_up_worker() -> None:
    """Activates the bundle, and imports Ray Data faster than the worker's first task would."""
    activate_bundle()
    with fast_imports():
        importlib.import_module("ray.data")


def _read_manifest(folder: Path) -> Any:
    return json.loads((folder / MANIFEST).read_bytes())
