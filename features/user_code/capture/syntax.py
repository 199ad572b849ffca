"""Rewrites the syntax tree of a function or class, so that it can move to another module."""

from __future__ import annotations

import ast
import dis
import inspect
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from types import CodeType
from typing import Any

from tondo.features.errors import DefinitionError

_FUNCTIONS = ast.FunctionDef | ast.AsyncFunctionDef
_CLASS_LOADS = frozenset({"LOAD_NAME", "LOAD_FROM_DICT_OR_GLOBALS"})
_PARTS_OF_A_STATEMENT = ("<genexpr>", "<generic parameters", "__annotate__")
"""Scopes that count as run at once. Libraries read a class's annotations when it is defined."""
_Position = tuple[int | None, int | None]


def simplify(tree: ast.AST, closure_names: Collection[str]) -> None:
    """Removes docstrings and the annotations of functions, and turns closures into globals."""
    keeps_docstrings = any(getattr(node, "attr", "") == "__doc__" for node in ast.walk(tree))
    for node in ast.walk(tree):
        if isinstance(node, ast.arg):
            node.annotation = None
        if isinstance(node, _FUNCTIONS):
            node.returns = None
        if isinstance(node, _FUNCTIONS | ast.ClassDef):
            if ast.get_docstring(node) is not None and not keeps_docstrings:
                node.body = node.body[1:] or [ast.Pass()]
            node.body = [
                ast.Global(each.names)
                if isinstance(each, ast.Nonlocal) and set(each.names) <= set(closure_names)
                else each
                for each in node.body
            ]


@dataclass
class GlobalUses:
    """The uses of global variables in a statement, as Python's compiler resolves them.

    Attributes:
        positions: The line and column of each use.
        immediate: Those that are evaluated when the statement runs, not when a function is called.
        assigned: The variables that its functions assign.
    """

    positions: dict[_Position, str] = field(default_factory=dict)
    immediate: set[_Position] = field(default_factory=set)
    assigned: set[str] = field(default_factory=set)

    def scan(self, code: CodeType, is_immediate: bool = True, outer: Iterable[str] = ()) -> None:
        """Adds the uses in a code object. ``outer`` has the variables of a class around it."""
        class_variables = set(outer)
        for each in dis.get_instructions(code):
            is_outer_name = each.opname in _CLASS_LOADS and each.argval not in class_variables
            if each.opname == "STORE_NAME":
                class_variables.add(each.argval)
            elif each.positions and (is_outer_name or each.opname.endswith("_GLOBAL")):
                position = each.positions.lineno, each.positions.col_offset
                self.positions[position] = each.argval
                if is_immediate:
                    self.immediate.add(position)
                if each.opname == "STORE_GLOBAL":
                    self.assigned.add(each.argval)
        for inner in code.co_consts:
            if isinstance(inner, CodeType):
                is_class = not inner.co_flags & inspect.CO_OPTIMIZED
                runs_at_once = is_class or inner.co_name.startswith(_PARTS_OF_A_STATEMENT)
                self.scan(inner, is_immediate and runs_at_once, () if is_class else class_variables)


Resolver = Callable[[str, list[str], bool], str]
"""Maps a global, the attributes read from it and whether it is needed at once, to an expression."""


class _Renamer(ast.NodeTransformer):
    def __init__(self, uses: GlobalUses, resolve: Resolver) -> None:
        self._uses, self._resolve = uses, resolve

    def visit(self, node: ast.AST) -> Any:
        if isinstance(node, ast.Global):
            return ast.Global([self._resolve(name, [], False) for name in node.names])
        root, attributes = node, list[str]()
        while isinstance(root, ast.Attribute) and isinstance(root.ctx, ast.Load):
            attributes.insert(0, root.attr)
            root = root.value
        if isinstance(root, ast.Name):
            position = root.lineno, root.col_offset
            if self._uses.positions.get(position) == root.id:
                is_immediate = position in self._uses.immediate
                return ast.Name(self._resolve(root.id, attributes, is_immediate), ast.Load())
        return self.generic_visit(node)


def analyze(statement: ast.stmt) -> tuple[ast.stmt, GlobalUses]:
    """Returns a top-level copy of a statement, and where it uses global variables."""
    module, uses = ast.parse(ast.unparse(statement)), GlobalUses()
    try:
        uses.scan(compile(module, "", "exec", dont_inherit=True))
    except SyntaxError as error:
        raise DefinitionError(
            f"its code cannot be captured: {error.msg}", "Define it at the top level of a module."
        ) from None
    return module.body[0], uses


def rename_globals(statement: ast.stmt, uses: GlobalUses, resolve: Resolver) -> None:
    """Replaces each use of a global variable with the text that ``resolve`` returns."""
    _Renamer(uses, resolve).visit(statement)


def set_defaults(arguments: ast.arguments, values: list[str], keywords: Mapping[str, str]) -> None:
    """Replaces the default values of a function's parameters with these expressions."""
    arguments.defaults = [ast.Name(text) for text in values]
    arguments.kw_defaults = [
        ast.Name(keywords[each.arg]) if each.arg in keywords else None
        for each in arguments.kwonlyargs
    ]


def class_assignments(node: ast.ClassDef) -> Iterator[tuple[str, ast.Assign | ast.AnnAssign]]:
    """Yields the simple assignments in a class's body, by name."""
    for statement in node.body:
        match statement:
            case ast.Assign(targets=[ast.Name(name)]) | ast.AnnAssign(
                ast.Name(name), _, ast.expr()
            ):
                yield name, statement
