"""Finds the libraries that a bundle imports without requiring a version of them."""

from __future__ import annotations

import ast
import sys
from collections.abc import Iterable
from functools import cache
from importlib.metadata import packages_distributions

import orjson

from tondo.features.user_code.bundles import CODE, MANIFEST
from tondo.features.user_code.capture.resources import installed_pin, package_name
from tondo.features.user_code.locations import bundle_folder

_PROVIDED = frozenset({"numpy", "pandas", "pyarrow"})
"""The libraries in which batches are passed, which every installation has."""
_installed_packages = cache(packages_distributions)


def missing_pins(digest: str, pickled_modules: Iterable[str] = ()) -> list[str]:
    """Returns requirements for the libraries that the code would take from this installation."""
    folder, modules = bundle_folder(digest), {name.partition(".")[0] for name in pickled_modules}
    for file in (folder / CODE).rglob("*.py"):
        for node in ast.walk(ast.parse(file.read_bytes())):
            if isinstance(node, ast.Import):
                modules.update(alias.name.partition(".")[0] for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                modules.add(node.module.partition(".")[0])
    modules -= {*sys.stdlib_module_names, *_PROVIDED, *(p.stem for p in (folder / CODE).iterdir())}
    pinned = {*map(package_name, orjson.loads((folder / MANIFEST).read_bytes())["requirements"])}
    providers = ([*map(package_name, _installed_packages().get(name, ()))] for name in modules)
    return sorted(
        {installed_pin(each[0]) for each in providers if each and pinned.isdisjoint(each)}
    )
