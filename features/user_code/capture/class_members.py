"""Finds the parts of a class that are captured by value instead of as source text."""

from __future__ import annotations

import ast
from types import FunctionType
from typing import Any

from tondo.features.user_code.capture import source, syntax


def take_method_defaults(
    node: ast.ClassDef, methods: list[FunctionType]
) -> dict[int, FunctionType]:
    """Removes the defaults of these methods from a class, and returns the methods by position."""
    methods_by_line = {source.function_node(method).lineno: method for method in methods}
    methods_by_position = {}
    for index, statement in enumerate(
        each for each in node.body if isinstance(each, ast.FunctionDef)
    ):
        if statement.lineno in methods_by_line:
            syntax.set_defaults(statement.args, [], {})
            methods_by_position[index] = methods_by_line[statement.lineno]
    return methods_by_position


def class_constants(cls: type, node: ast.ClassDef) -> dict[str, Any]:
    """Returns a class's data attributes, which are captured by value like other variables."""
    dataclass_fields = {  # field(default=…) leaves only its default in the class
        name
        for name, statement in syntax.class_assignments(node)
        if isinstance(statement.value, ast.Call)
        and ast.unparse(statement.value.func).endswith("field")
    }
    return {
        name: value
        for name, value in vars(cls).items()
        if type(value) in (bool, int, float, str, list, tuple, set, frozenset, dict)
        and not name.startswith("__")
        and name not in dataclass_fields
    }
