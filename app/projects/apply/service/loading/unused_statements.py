"""Detects statements that have no effect because definitions are immutable."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from pathlib import Path

from tondo.app.catalog.resources import DEFINITIONS
from tondo.features.findings import Finding

_MODIFIER_METHODS = frozenset({"over", "where", "by", "fill_null", "cast", "clip", "otherwise"})
_MUTATING_METHODS = frozenset(
    {"append", "extend", "insert", "pop", "remove", "setdefault", "update"}
)
_CONSTRUCTORS = frozenset({*DEFINITIONS, "Expect", "is_in"})


def unused_statement_warnings(file: Path, tree: ast.Module) -> Iterator[Finding]:
    """Yields warnings for discarded results and for arguments mutated after their last use."""
    for node in ast.walk(tree):
        match node:
            case ast.Expr(ast.Call(ast.Attribute(attr=name), keywords=[])) if (
                name in _MODIFIER_METHODS
            ):
                yield Finding(
                    "not-applied",
                    f"{file}:{node.lineno}: {name}() returns a modified copy that is discarded",
                    "Assign the result.",
                    subject=file.name,
                    severity="error",
                )
    for name, line in _find_late_mutations(tree).items():
        yield Finding(
            "not-applied",
            f"{file}:{line}: {name} is changed after a definition has copied it, so that "
            "definition is not affected",
            "Move this line above the definition.",
            subject=file.name,
        )


def _find_late_mutations(tree: ast.Module) -> dict[str, int]:
    """Finds mutations made after a definition copied a variable. Maps each name to its line."""
    copied_names: set[str] = set()
    mutation_lines: dict[str, int] = {}
    for statement in tree.body:
        nodes = list(ast.walk(statement))
        mutated_names = [name for node in nodes if (name := _mutated_variable(node))]
        mutation_lines |= {
            name.id: name.lineno for name in mutated_names if name.id in copied_names
        }
        for node in nodes:
            match node:
                case ast.Call(ast.Name(callee) | ast.Attribute(attr=callee)):
                    arguments = ast.walk(node) if callee in _CONSTRUCTORS else ()
                    copied_names |= {each.id for each in arguments if isinstance(each, ast.Name)}
                case ast.Name(variable) if node not in mutated_names:
                    mutation_lines.pop(variable, None)
    return mutation_lines


def _mutated_variable(node: ast.AST) -> ast.Name | None:
    match node:
        case ast.Subscript(ast.Name() as name, ctx=ast.Store() | ast.Del()):
            return name
        case ast.AugAssign(ast.Name() as name):
            return name
        case ast.Call(ast.Attribute(ast.Name() as name, method)) if method in _MUTATING_METHODS:
            return name
    return None
