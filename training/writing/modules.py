"""A Python file that is being written: its names, imports and statements."""

from __future__ import annotations

import ast
import builtins
import json
import keyword
import re
import sys
import textwrap
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator
from itertools import count
from typing import NamedTuple

from tondo.training.writing.layout import format_statement

TEXT_WIDTH = 92
"""The width at which docstrings and comments are wrapped."""


class _Import(NamedTuple):
    module: str
    attribute: str
    name: str


def unique_name(preferred: str, used: Collection[str], kind: str = "") -> str:
    """Returns an unused identifier. ``kind`` is the first suffix to try, before numbers."""
    name = re.sub(r"\W|^(?=\d)", "_", preferred)
    suffixes = ["", f"_{kind}" if kind else ""]
    names = (name + (suffixes[n] if n < 2 else f"_{n}") for n in count())
    return next(
        each
        for each in names
        if each not in used and not keyword.iskeyword(each) and not hasattr(builtins, each)
    )


def names_in(*nodes: ast.AST) -> set[str]:
    """Returns the variables, functions and classes that code mentions or defines."""
    return {
        each.id if isinstance(each, ast.Name) else each.name
        for node in nodes
        for each in ast.walk(node)
        if isinstance(each, ast.Name | ast.FunctionDef | ast.ClassDef)
    }


def call_node(function: ast.expr, /, *args: ast.expr, **options: ast.expr) -> ast.Call:
    """Builds the syntax of a call."""
    return ast.Call(function, [*args], [ast.keyword(*pair) for pair in options.items()])


class Module:
    """Collects a file's code. ``statements`` is captured code to start from.

    With ``imports_names``, it has ``days(1)`` instead of ``f.days(1)``.
    """

    def __init__(
        self, docstring: str, statements: Iterable[ast.stmt] = (), *, imports_names: bool = False
    ) -> None:
        self._imports_names, self._comments = imports_names, dict[ast.stmt, str]()
        self.statements: list[ast.stmt] = []
        self._docstring, self._imports = docstring, list[_Import]()
        for statement in statements:
            match statement:
                case ast.Import([ast.alias(module, alias)]):
                    self._imports.append(_Import(module, "", alias or module))
                case ast.ImportFrom(str(module), [ast.alias(name, alias)]):
                    self._imports.append(_Import(module, name, alias or name))
                case _:
                    self.statements.append(statement)
        # A capture defines constants after the functions that read them.
        self.statements.sort(key=lambda each: not _is_constant(each))
        self._names = names_in(*self.statements) | {each.name for each in self._imports}

    def imported(self, module: str, attribute: str = "", *, name: str = "") -> ast.Name:
        """Imports a module or one of its attributes, under another name if its own is in use."""
        for each in self._imports:
            if (each.module, each.attribute) == (module, attribute):
                return ast.Name(each.name)
        name = unique_name(name or attribute or module, self._names)
        self._names.add(name)
        self._imports.append(_Import(module, attribute, name))
        return ast.Name(name)

    def feature_api(self, name: str) -> ast.expr:
        """Returns a public name of ``tondo.features``, as in ``f.col``."""
        if self._imports_names:
            return self.imported("tondo.features", name)
        return ast.Attribute(self.imported("tondo.features", name="f"), name)

    def assign(
        self, preferred_name: str, value: ast.expr, kind: str = "", comment: str = ""
    ) -> str:
        """Adds a variable and returns its name. The lines of ``comment`` stand above it."""
        name = unique_name(preferred_name, self._names | {"l"}, kind)  # linters reject l
        self._names.add(name)
        self.statements.append(ast.Assign([ast.Name(name)], value))
        self._comments[self.statements[-1]] = textwrap.indent(comment and f"{comment}\n", "# ")
        return name

    def content(self) -> bytes:
        """Returns the file's text."""
        escaped = json.dumps(self._docstring, ensure_ascii=False)[1:-1]
        docstring = textwrap.fill(escaped, TEXT_WIDTH, break_long_words=False)
        text = "\n\n".join([f'"""{docstring}"""', *self._import_sections()])
        previous_gap = 2
        for statement in self.statements:
            code = self._comments.get(statement, "") + format_statement(statement)
            is_block = isinstance(statement, ast.FunctionDef | ast.ClassDef)
            gap = 3 if is_block else 2 if "\n" in code else 1
            text, previous_gap = text + "\n" * max(gap, previous_gap) + code, gap
        return f"{text}\n".encode()

    def _import_sections(self) -> Iterator[str]:
        sections = defaultdict[int, list[_Import]](list)
        for each in self._imports:
            package = each.module.partition(".")[0]
            default = 1 if package in sys.stdlib_module_names else 2
            sections[
                {"__future__": 0, "definitions": 3, "functions": 3}.get(package, default)
            ].append(each)
        used = names_in(*self.statements) | {"annotations"}
        for _, imports in sorted(sections.items()):
            yield "\n".join(_import_lines(imports, used))


def _is_constant(statement: ast.stmt) -> bool:
    match statement:
        case ast.Assign([ast.Name()], value):
            return not names_in(value)
    return False


def _import_lines(imports: Iterable[_Import], used: Collection[str]) -> Iterator[str]:
    """Sorts and merges imports as isort does."""
    groups = defaultdict[tuple[str, bool, str], list[_Import]](list)
    for each in sorted(imports, key=_import_order):
        alias = "" if each.name == (each.attribute or each.module) else each.name
        groups[each.module, bool(each.attribute), alias].append(each)
    for (module, is_from, alias), members in groups.items():
        names = [each.attribute for each in members]
        line = f"from {module} import {', '.join(names)}" if is_from else f"import {module}"
        if alias:
            line += f" as {alias}"
        elif is_from and len(line) > 100:
            line = "\n".join([f"from {module} import (", *(f"    {n}," for n in names), ")"])
        # Captured code imports submodules that it reads through their package.
        yield line if any(each.name in used for each in members) else f"{line}  # noqa: F401"


def _import_order(entry: _Import) -> tuple[bool, str, bool, bool, str]:
    name = entry.attribute
    return bool(name), entry.module.lower(), not name.isupper(), name[:1].islower(), name.lower()
