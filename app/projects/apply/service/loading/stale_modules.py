"""Detects modules outside a project that were edited after this process imported them."""

from __future__ import annotations

import os
import sys
from collections.abc import Collection, Iterator
from contextlib import suppress
from importlib.machinery import ModuleSpec

from tondo.features.findings import Finding

_initial_module_states: dict[str, tuple[ModuleSpec, int]] = {}
"""Each module's spec and file modification time at first use. A reload replaces the spec."""


def imported_modules(packages: Collection[str]) -> list[str]:
    """Returns the names in ``sys.modules`` of these top-level packages and their submodules."""
    names = [name for name in packages if name in sys.modules]
    if prefixes := tuple(f"{name}." for name in packages):  # a process can have 10,000 modules
        names += [name for name in list(sys.modules) if name.startswith(prefixes)]
    return names


def stale_module_warnings(packages: Collection[str]) -> Iterator[Finding]:
    """Yields a warning for each module in ``packages`` that changed on disk since first use."""
    external_packages = {*packages} - {"tondo", *sys.stdlib_module_names}
    for name in imported_modules(external_packages):
        spec = getattr(sys.modules.get(name), "__spec__", None)
        if spec is None or not spec.origin or "site-packages" in spec.origin:
            continue
        with suppress(OSError):
            mtime_ns = os.stat(spec.origin).st_mtime_ns
            if name not in _initial_module_states or _initial_module_states[name][0] is not spec:
                _initial_module_states[name] = spec, mtime_ns
            elif _initial_module_states[name][1] != mtime_ns:
                yield Finding(
                    "stale-project",
                    f"{spec.origin} has changed, but this process still uses the old version",
                    "Restart Python, or run `tondo apply`.",
                    subject=name,
                )
