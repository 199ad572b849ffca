"""Locates definitions and resources in their source files for error messages."""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.yaml_locations import read_documents
from tondo.app.errors import BadInput, DefinitionError, TondoError
from tondo.features.definitions.views import Definition

YAML_SUFFIXES = (".yaml", ".yml")


@contextmanager
def locate_definition_errors(file: Path, definition: Definition) -> Iterator[None]:
    """Prefixes errors with the file and line of a definition."""
    try:
        yield
    except TondoError as error:
        prefix = f"{definition_location(file, definition)}: " if file.name else ""
        raise DefinitionError(f"{prefix}{error.what}", error.hint) from error


def definition_location(file: Path, definition: Definition) -> str:
    """Returns ``file:line`` for a definition's constructor call, or just the file if not found."""
    return _last_location(
        file, lambda node: isinstance(node, ast.Call) and _is_constructor_call(node, definition)
    )


def _last_location(file: Path, predicate: Callable[[ast.AST], bool]) -> str:
    """Returns ``file:line`` for the last matching AST node, so errors point at a duplicate."""
    try:
        tree = ast.parse(file.read_text(encoding="utf-8"))
    except OSError, RecursionError, SyntaxError, UnicodeDecodeError:
        return str(file)
    nodes = (node for node in ast.walk(tree) if isinstance(node, ast.stmt | ast.expr))
    lines = [node.lineno for node in nodes if predicate(node)]
    return f"{file}:{max(lines)}" if lines else str(file)


def resource_locations(resource: Resource, *field: str | int) -> list[str]:
    """Returns each ``file:line`` that defines a resource or field, or just the file if unknown."""
    file = Path(resource.origin)
    if resource.definition is not None:
        return [definition_location(file, resource.definition)]
    if file.suffix.lower() not in YAML_SUFFIXES:
        return [_last_location(file, _assigns_model)]
    try:
        documents = read_documents(file.read_text(encoding="utf-8"), str(file))
    except OSError, UnicodeDecodeError, BadInput:  # the file changed after the apply
        return [str(file)]
    path, address = field or ("metadata", "name"), resource.address
    return [document.place(*path) for document in documents if document.address == address] or [
        str(file)
    ]


def location_prefix(resource: Resource, *field: str | int) -> str:
    """Returns a ``file:line:`` warning prefix, or an empty string if the file is unknown."""
    return f"{resource_locations(resource, *field)[-1]}: " if resource.origin else ""


def _assigns_model(node: ast.AST) -> bool:
    return isinstance(node, ast.Assign) and "MODEL" in map(ast.unparse, node.targets)


def _is_constructor_call(node: ast.Call, definition: Definition) -> bool:
    callee = getattr(node.func, "attr", getattr(node.func, "id", ""))
    values = [
        *node.args[:1],
        *(keyword.value for keyword in node.keywords if keyword.arg == "name"),
    ]
    names = [value.value for value in values if isinstance(value, ast.Constant)]
    return callee == type(definition).__name__ and definition.name in names
