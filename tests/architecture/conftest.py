"""The source code as data: every module of every room, parsed once."""

from __future__ import annotations

import ast
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache, cached_property
from pathlib import Path

import pytest

from tests.support.paths import ROOT
from tondo.features.system.fast_imports import fast_imports

ROOMS = ("actors", "app", "features", "genai_gateway", "serving", "training")


@dataclass(frozen=True)
class Module:
    """One Python file: its path from the root, its text and its syntax tree."""

    path: str
    text: str
    tree: ast.Module

    @property
    def room(self) -> str:
        """The top folder."""
        return self.path.split("/")[0]

    @property
    def name(self) -> str:
        """The dotted name that imports it."""
        return "tondo." + self.path.removesuffix(".py").removesuffix("/__init__").replace("/", ".")

    @cached_property
    def _statements(self) -> list[ast.AST]:
        """All statements, at any depth. Walking the expressions too takes ten times as long."""
        nodes: list[ast.AST] = [self.tree]
        for node in nodes:
            for field in ("body", "orelse", "handlers", "finalbody", "cases"):
                nodes += getattr(node, field, ())
        return nodes

    def imports(self) -> Iterator[str]:
        """The dotted names that it imports anywhere, also inside functions."""
        for node in self._statements:
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom) and node.module and not node.level:
                yield node.module

    def imported_names(self) -> Iterator[str]:
        """Like ``imports``, but ``from a import b`` gives ``a.b``, which may be a module."""
        for node in self._statements:
            if isinstance(node, ast.Import):
                yield from (alias.name for alias in node.names)
            elif isinstance(node, ast.ImportFrom):
                yield from (f"{node.module}.{alias.name}" for alias in node.names)

    def functions(self) -> Iterator[ast.FunctionDef | ast.AsyncFunctionDef]:
        """Every function and method."""
        for node in self._statements:
            if isinstance(node, (ast.FunctionDef, ast.AsyncFunctionDef)):
                yield node


@cache
def _parsed(path: Path) -> Module:
    text = path.read_text()
    return Module(path.relative_to(ROOT).as_posix(), text, ast.parse(text))


def _modules_under(*folders: str) -> list[Module]:
    paths = [path for folder in folders for path in sorted((ROOT / folder).rglob("*.py"))]
    with fast_imports():  # or every later garbage collection would scan millions of nodes
        return [_parsed(path) for path in paths]


@pytest.fixture(scope="session")
def root() -> Path:
    """The root of the repository."""
    return ROOT


@pytest.fixture(scope="session")
def modules() -> list[Module]:
    """Every module of the packages, the benchmarks and the demo."""
    return _modules_under(*ROOMS, "examples/bench", "examples/demo")


@pytest.fixture(scope="session")
def all_modules(modules: list[Module]) -> list[Module]:
    """Every module of the rooms and the examples."""
    return list({each.path: each for each in (*modules, *_modules_under("examples"))}.values())


@pytest.fixture(scope="session")
def test_modules() -> list[Module]:
    """Every module of the tests."""
    return _modules_under("tests")
