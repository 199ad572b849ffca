"""Imports the compiled form of the modules whose first line is ``# compiled with …``.

A build puts them in one folder, with a checksum of each source. Once any source has been edited,
all of them are interpreted until the next build, so that stale code never runs.
"""

from __future__ import annotations

import os
import sys
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, ModuleSpec
from zlib import crc32

INTERPRETED_MESSAGE = "Tondo's hot paths are interpreted, so predictions and streams are slow"
BUILD_HINT = (
    "In a clone, run make setup. Otherwise, install a C compiler and Python's headers, then build "
    "and install Tondo again."
)
_FEATURES = os.path.dirname(os.path.dirname(__file__))
FOLDER = os.path.join(_FEATURES, "extensions")
CHECKSUMS = "checksums"
"""The file in ``FOLDER`` that has a line with the checksum and the path of each source."""


class CompiledFinder:
    """Finds the modules in ``folder``, if they were built from the sources below ``root``."""

    def __init__(self, folder: str, root: str) -> None:
        self._folder, self._root = folder, root
        self._is_current: bool | None = None

    def find_spec(self, name: str, path: object = None, target: object = None) -> ModuleSpec | None:
        """Returns None for a module that is to be interpreted."""
        if not name.startswith("tondo."):
            return None
        file = os.path.join(self._folder, name + EXTENSION_SUFFIXES[0])
        if not os.path.exists(file) or not self.is_current():
            return None
        spec = ModuleSpec(name, ExtensionFileLoader(name, file), origin=file)
        spec.has_location = True
        return spec

    def is_current(self) -> bool:
        """Whether the compiled modules are used. That is decided once, since they cannot mix."""
        if self._is_current is None:
            try:
                with open(os.path.join(self._folder, CHECKSUMS)) as lines:
                    self._is_current = all(self._matches(*line.split()) for line in lines)
            except FileNotFoundError:
                self._is_current = False
        return self._is_current

    def _matches(self, expected: str, source: str) -> bool:
        return checksum(os.path.join(self._root, source)) == expected


def checksum(path: str) -> str:
    """Returns the checksum of a source file."""
    with open(path, "rb") as file:
        return f"{crc32(file.read()):08x}"


def install_finder() -> None:
    """Makes ``import`` prefer the compiled modules."""
    if _finder not in sys.meta_path:
        sys.meta_path.insert(0, _finder)


def is_compiled() -> bool:
    """Whether this process runs the compiled modules."""
    return _finder in sys.meta_path and _finder.is_current()


_finder = CompiledFinder(FOLDER, os.path.dirname(_FEATURES))
