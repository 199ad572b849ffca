"""Computes a digest of all project code that is reachable from a function.

Names are traced through definitions and across the project's modules. Comments, docstrings,
formatting and unreachable definitions are ignored. If a name cannot be traced, the whole file is
hashed, so a change is never missed. If a module uses ``__file__``, the data files next to it are
hashed too.
"""

from __future__ import annotations

import ast
import hashlib
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cached_property, lru_cache
from pathlib import Path
from types import FunctionType
from typing import Any

from tondo.features.system.project_folders import list_project_files
from tondo.features.user_code.bundles import syntax_digest
from tondo.training.caching.outside_inputs import reads_outside
from tondo.training.package.digest import combined_digest, list_files

ALL_NAMES = "*"
_DYNAMIC_BUILTINS = frozenset({"eval", "exec"})
"""They count only as plain names, since a PyTorch module has the method ``eval``."""
_DYNAMIC_CALLS = frozenset({"__import__", "import_module", "run_path"})
_DOCSTRING_NODES = (ast.FunctionDef, ast.AsyncFunctionDef, ast.ClassDef)
_BINDING_NODES = (*_DOCSTRING_NODES, ast.Import, ast.ImportFrom, ast.Assign, ast.AnnAssign)
"""Statement types that only bind names. Others, such as loops, may have side effects."""


@dataclass(frozen=True, slots=True)
class TracedCode:
    """A digest of a step's source code, and the identifiers that the code references.

    With ``reads_outside``, the same digest does not promise the same result.
    """

    digest: str = ""
    names: frozenset[str] = frozenset()
    reads_outside: bool = False


def trace_code(function: Callable[..., Any], file: Path, folders: Sequence[Path]) -> TracedCode:
    """Returns the code reachable from a step of the model defined in ``file``.

    ``folders`` are the project's import roots.
    """
    tracer = CodeTracer(folders)
    tracer.follow(*locate_definition(function, file.resolve()))
    return tracer.code()


def locate_definition(function: Callable[..., Any], file: Path) -> tuple[Path, str]:
    """Returns the file and top-level name at which to start tracing a callable.

    For anything but a plain function (a closure or lambda, for example), the whole model file is
    traced, since it defines or imports everything that the callable was built from.
    """
    if not isinstance(function, FunctionType) or function.__closure__ or function.__defaults__:
        return file, ALL_NAMES
    name, code = function.__qualname__, function.__code__
    if "<" in name or name != code.co_qualname:
        return file, ALL_NAMES
    path = Path(code.co_filename)  # a module of the project may be a link to a file outside it
    return path.parent.resolve() / path.name, name.partition(".")[0]


class _Statement:
    """A top-level statement of a module."""

    def __init__(self, node: ast.stmt) -> None:
        self.node = node
        nodes = list(ast.walk(node))
        self.imports = [n for n in nodes if isinstance(n, ast.Import | ast.ImportFrom)]
        self.reads = {n.id for n in nodes if isinstance(n, ast.Name)}
        self.names = self.reads | {n.attr for n in nodes if isinstance(n, ast.Attribute)}
        self.reads_outside = reads_outside(node)
        self.binds = set(_bound_names(node))
        self.acts = not self.binds or not isinstance(node, _BINDING_NODES)

    @cached_property
    def text(self) -> str:
        return ast.dump(self.node)

    @cached_property
    def digest(self) -> str:
        return syntax_digest(self.node)

    def affects(self, needed_names: set[str]) -> bool:
        """Whether the statement defines or may mutate one of the ``needed_names`` names."""
        may_mutate = self.acts and self.reads & needed_names
        return (
            ALL_NAMES in needed_names
            or ALL_NAMES in self.binds
            or bool(self.binds & needed_names or may_mutate)
        )


def _bound_names(node: ast.AST) -> Iterator[str]:
    """Yields the module-level names that a statement binds."""
    if isinstance(node, _DOCSTRING_NODES):
        yield node.name
        for descendant in ast.walk(node):
            yield from descendant.names if isinstance(descendant, ast.Global) else ()
        return
    if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store):
        yield node.id
    if isinstance(node, ast.alias):
        yield node.asname or node.name.partition(".")[0]
    for child in ast.iter_child_nodes(node):
        yield from _bound_names(child)


@lru_cache(128)  # a project's models share its modules
def _parse_statements(source: bytes) -> list[_Statement]:
    """Parses a module, without its docstrings and what runs only in a script."""
    try:
        tree = ast.parse(source)
    except SyntaxError, ValueError:  # it cannot have been imported
        return []
    for node in [tree, *(n for n in ast.walk(tree) if isinstance(n, _DOCSTRING_NODES))]:
        if ast.get_docstring(node, clean=False) is not None:
            del node.body[0]
    return [_Statement(node) for node in tree.body if not _is_script_block(node)]


def _is_script_block(node: ast.stmt) -> bool:
    match node:
        case ast.If(
            ast.Compare(ast.Name("__name__"), [ast.Eq()], [ast.Constant("__main__")]), _, []
        ):
            return True
    return False


class _Module:
    """A parsed source file, with the names and statements that tracing has reached so far."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self.needed: set[str] = set()
        self.used: dict[int, _Statement] = {}

    @cached_property
    def statements(self) -> list[_Statement]:
        return _parse_statements(self.path.read_bytes())

    def new_dependencies(self) -> Iterator[_Statement]:
        """Yields unvisited statements that define or mutate the names being traced."""
        for index, statement in enumerate(self.statements):
            if index not in self.used and statement.affects(self.needed):
                self.used[index] = statement
                yield statement


class CodeTracer:
    """Traces the dependencies of a definition across a project's modules."""

    def __init__(self, folders: Sequence[Path]) -> None:
        self._folders = [folder.resolve() for folder in folders]
        self._modules: dict[Path, _Module] = {}

    def follow(self, path: Path, name: str) -> None:
        """Adds a name's definition and its dependencies. Ignores files outside the project."""
        if not any(path.is_relative_to(folder) for folder in self._folders):
            return
        module = self._modules.setdefault(path, _Module(path))
        if name in module.needed:
            return
        module.needed.add(name)
        while statements := list(module.new_dependencies()):
            for statement in statements:
                module.needed |= statement.reads
                imported_names = [
                    pair for node in statement.imports for pair in self._resolve_import(path, node)
                ]
                if statement.names & _DYNAMIC_CALLS or statement.reads & _DYNAMIC_BUILTINS:
                    files = (f for folder in self._folders for f in list_project_files(folder))
                    imported_names += [(file, ALL_NAMES) for file in files if file.suffix == ".py"]
                for file, name in imported_names:
                    self.follow(file, name)

    def follow_imports(self, path: Path) -> None:
        """Adds the whole of a module, and of all the modules and packages that it may import."""
        self.follow(path, ALL_NAMES)
        while paths := [
            each
            for module in self._modules
            for each in (module, *self._package_files(module))
            if each not in self._modules or ALL_NAMES not in self._modules[each].needed
        ]:
            for each in paths:
                self.follow(each, ALL_NAMES)

    def statements(self) -> dict[Path, list[ast.stmt]]:
        """Returns the statements traced so far, by module."""
        return {
            path: [each.node for _, each in sorted(module.used.items())]
            for path, module in self._modules.items()
        }

    def names(self, folder: Path | None = None) -> set[str]:
        """Returns the names in the statements traced so far, or in those below a folder."""
        modules = (m for p, m in self._modules.items() if not folder or p.is_relative_to(folder))
        return {name for module in modules for each in module.used.values() for name in each.names}

    def module_digests(self) -> dict[Path, str]:
        """Returns a digest of each module's traced statements, for any version of Python."""
        texts = {
            path: "".join(each.digest for _, each in sorted(module.used.items()))
            for path, module in self._modules.items()
        }
        return {p: hashlib.sha256(text.encode()).hexdigest() for p, text in texts.items() if text}

    def code(self) -> TracedCode:
        """Returns the digest and names of all code traced so far."""
        digest, names = hashlib.sha256(), set()
        for path, module in sorted(self._modules.items()):
            digest.update(f"{self._relative_path(path)}\n".encode())
            for _, statement in sorted(module.used.items()):
                digest.update(f"{statement.text}\n".encode())
                names |= statement.names
            if any("__file__" in statement.names for statement in module.used.values()):
                data_files = (f for f in list_files(path.parent) if f.suffix not in (".py", ".pyc"))
                digest.update(combined_digest(path.parent, data_files).encode())
        statements = (each for module in self._modules.values() for each in module.used.values())
        has_reader = any(each.reads_outside for each in statements)
        return TracedCode(digest.hexdigest(), frozenset(names), has_reader)

    def _package_files(self, path: Path) -> Iterator[Path]:
        """Yields the ``__init__.py`` files that run before a module."""
        for parent in path.parents:
            if parent in self._folders:
                return
            yield from filter(Path.is_file, [parent / "__init__.py"])

    def _relative_path(self, path: Path) -> str:
        """Returns the project-relative path, so that moving a project preserves its digest."""
        relative_paths = (
            path.relative_to(f).as_posix() for f in self._folders if path.is_relative_to(f)
        )
        return max(relative_paths, key=len)

    def _resolve_import(
        self, path: Path, node: ast.Import | ast.ImportFrom
    ) -> Iterator[tuple[Path, str]]:
        if isinstance(node, ast.Import):
            for alias in node.names:
                yield from (
                    (file, ALL_NAMES) for file in self._module_files(self._folders, alias.name)
                )
            return
        roots = [path.parents[node.level - 1]] if node.level else self._folders
        for alias in node.names:
            yield from ((file, alias.name) for file in self._module_files(roots, node.module or ""))
            submodule = ".".join(filter(None, (node.module, alias.name)))
            yield from ((file, ALL_NAMES) for file in self._module_files(roots, submodule))

    def _module_files(self, folders: Iterable[Path], module: str) -> Iterator[Path]:
        """Yields the source files that a module name resolves to in ``folders``."""
        for folder in folders:
            path = folder.joinpath(*module.split(".")) if module else folder
            files = (path.with_suffix(".py"), path / "__init__.py")
            yield from filter(Path.is_file, files)
