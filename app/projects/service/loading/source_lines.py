"""Finds the file and line of a definition, for errors that are found after it was created."""

from __future__ import annotations

import ast
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tondo.app.catalog.resources import Resource
from tondo.app.catalog.yaml_places import read_documents
from tondo.app.errors import BadInput, DefinitionError, TondoError
from tondo.features.definitions.views import Definition

YAML = (".yaml", ".yml")


@contextmanager
def placed_at(file: Path, definition: Definition) -> Iterator[None]:
    """Prefixes errors with the file and line of a definition."""
    try:
        yield
    except TondoError as error:
        raise DefinitionError(f"{place_of(file, definition)}: {error.what}", error.hint) from error


def place_of(file: Path, definition: Definition) -> str:
    """``file:line`` of the call that creates a definition, or the file if there is no such call."""
    return _last_place(file, lambda node: isinstance(node, ast.Call) and _makes(node, definition))


def _last_place(file: Path, is_it: Callable[[ast.AST], bool]) -> str:
    """Of two definitions with one name, the later is the duplicate."""
    try:
        tree = ast.parse(file.read_text(encoding="utf-8"))
    except (OSError, RecursionError, SyntaxError, UnicodeDecodeError):
        return str(file)
    nodes = (node for node in ast.walk(tree) if isinstance(node, ast.stmt | ast.expr))
    lines = [node.lineno for node in nodes if is_it(node)]
    return f"{file}:{max(lines)}" if lines else str(file)


def places_of(resource: Resource, *field: str | int) -> list[str]:
    """Where the file of a resource defines it, or a field of it: the lines, or else the file."""
    file = Path(resource.origin)
    if resource.definition is not None:
        return [place_of(file, resource.definition)]
    if file.suffix.lower() not in YAML:
        return [_last_place(file, _makes_model)]
    try:
        documents = read_documents(file.read_text(encoding="utf-8"), str(file))
    except (OSError, UnicodeDecodeError, BadInput):  # it was changed since it was applied
        return [str(file)]
    path, address = field or ("metadata", "name"), resource.address
    return [each.place(*path) for each in documents if each.address == address] or [str(file)]


def location_prefix(resource: Resource, *field: str | int) -> str:
    """The start of a warning about a field; empty for a resource that was sent without its file."""
    return f"{places_of(resource, *field)[-1]}: " if resource.origin else ""


def _makes_model(node: ast.AST) -> bool:
    return isinstance(node, ast.Assign) and "MODEL" in map(ast.unparse, node.targets)


def _makes(node: ast.Call, definition: Definition) -> bool:
    called = getattr(node.func, "attr", getattr(node.func, "id", ""))
    values = [*node.args[:1], *(word.value for word in node.keywords if word.arg == "name")]
    names = [value.value for value in values if isinstance(value, ast.Constant)]
    return called == type(definition).__name__ and definition.name in names
