"""Refuses code that reaches classes or variables in ways that a capture cannot follow."""

from __future__ import annotations

import ast
import re

from tondo.features.errors import DefinitionError

_QUOTED = re.compile(r"""'[^']*'|"[^"]*"|`[^`]*`""")


def reject_reflection(statement: ast.stmt) -> None:
    """Raises DefinitionError if a function or class would miss something after it has moved."""
    for node in ast.walk(statement):
        match node:
            case ast.Attribute(_, "__subclasses__"):
                raise DefinitionError(
                    "its code calls __subclasses__(), but only classes that it names are stored",
                    "List them outside of the function, as in RULES = Rule.__subclasses__().",
                )
            case ast.FunctionDef("__init_subclass__") if _registers_class(node):
                raise DefinitionError(
                    "its code registers classes in __init_subclass__, which would run again",
                    "List them outside of the function instead, as in RULES = "
                    "Rule.__subclasses__(), or import their module inside the function.",
                )
            case ast.Call(ast.Attribute(_, "eval" | "query"), [ast.Constant(str(text))], options):
                if not any(each.arg in ("local_dict", "global_dict") for each in options):
                    _reject_hidden_variables(text, statement)


def _registers_class(hook: ast.FunctionDef) -> bool:
    for node in ast.walk(hook):
        match node:
            case ast.Assign([ast.Subscript()], value) | ast.Call(
                ast.Attribute(_, "append" | "add" | "insert" | "setdefault"), [*_, value]
            ):
                if ast.unparse(value) in ("cls", "cls()"):
                    return True
    return False


def _reject_hidden_variables(expression: str, statement: ast.stmt) -> None:
    names = {getattr(node, "id", getattr(node, "arg", "")) for node in ast.walk(statement)}
    for name in re.findall(r"(?<!\w)@([^\W\d]\w*)", _QUOTED.sub("", expression)):
        if name not in names:
            raise DefinitionError(
                f"its code uses @{name} only inside a string, so {name} is not stored with it",
                f"Add local_dict={{{name!r}: {name}}} to that call.",
            )
