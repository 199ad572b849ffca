"""Looks up the global and closure variables of live functions."""

from __future__ import annotations

import ast
import builtins
import sys
from collections.abc import Hashable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from types import CellType, FunctionType
from typing import Any

from tondo.features.user_code.capture import source
from tondo.features.user_code.capture.imports import (
    is_library,
)

MISSING = object()


@dataclass(frozen=True)
class Scope:
    """The variables that a function or class can see."""

    variables: Mapping[str, Any]
    cells: Mapping[str, CellType]
    filename: str

    @classmethod
    def of(cls, functions: list[FunctionType]) -> Scope:
        """Returns the scope of a function, or of the methods of one class."""
        cells = {
            name: cell
            for each in functions
            for name, cell in zip(each.__code__.co_freevars, each.__closure__ or (), strict=True)
        }
        return cls(functions[0].__globals__, cells, functions[0].__code__.co_filename)

    def lookup(self, name: str) -> tuple[Hashable, Any]:
        """Returns a variable's identity, and its value or ``MISSING``."""
        if name in self.cells:
            with suppress(ValueError):  # not assigned yet
                return id(self.cells[name]), self.cells[name].cell_contents
            return id(self.cells[name]), MISSING
        return (id(self.variables), name), self.variables.get(
            name, vars(builtins).get(name, MISSING)
        )

    def library_import(self, name: str, value: Any) -> tuple[str, str] | None:
        """Returns the module and name in the ``from … import`` that set a variable, if any."""
        for node in source.file_tree(self.filename).body:
            if isinstance(node, ast.ImportFrom) and node.module and is_library(node.module):
                for alias in node.names:
                    is_match = name == (alias.asname or alias.name)
                    if is_match and getattr(sys.modules[node.module], alias.name, MISSING) is value:
                        return node.module, alias.name
        return None
