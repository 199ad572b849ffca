"""Finds definitions, models and resources in a project's files that an apply would skip.

Files are parsed but never executed, because a project may contain scripts with side effects.
"""

from __future__ import annotations

import ast
import codecs
import os
import re
import sys
import warnings
from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from itertools import islice
from pathlib import Path

from tondo.app.catalog.resources import DEFINITIONS
from tondo.app.catalog.yaml_locations import read_documents
from tondo.app.errors import BadInput
from tondo.app.projects.apply.service.loading.source_lines import YAML_SUFFIXES
from tondo.app.projects.apply.service.loading.unused_statements import unused_statement_warnings
from tondo.features.definitions.mistakes.repeated_keys import repeated_key_warnings
from tondo.features.findings import Finding
from tondo.features.system.project_folders import DEFINITIONS_FILE, is_project
from tondo.features.values.naming import short_name

MODEL_FAMILY_KIND = "ModelFamily"
MOVE_MODEL_HINT = "Define each model as MODEL in its own models/NAME/model.py file."
BIND_DEFINITION_HINT = "Assign the definition to a variable, or put it in a flat list or dict."
_CONFLICT_HINT = "Another file has a conflicting definition. Remove one of the two."
_KINDS_BY_CONSTRUCTOR = {**{kind: kind for kind in DEFINITIONS}, "CanvasModel": MODEL_FAMILY_KIND}
_CONSTRUCTOR_CALL = re.compile(rf"^[^#\n]*\b({'|'.join(_KINDS_BY_CONSTRUCTOR)})\(", re.MULTILINE)
_INVALID_PYTHON_HINT = "The file is not valid Python. Run it to see the syntax error."
_DEFINITION_PACKAGES = ("tondo", "definitions")
_SKIPPED_FOLDERS = ("__pycache__", "node_modules", "site-packages", "tests", "mlruns")
_API_VERSION_PATTERN = re.compile(r"""apiVersion["']?\s*:\s*["']?tondo/""")
_PYTHON_SUFFIXES = (".py", ".py.txt")
_IGNORED_SUFFIXES = (
    *(".md", ".rst", ".html", ".ipynb", ".sh", ".log"),  # may contain example resources
    *(".csv", ".tsv", ".jsonl", ".parquet", ".arrow", ".avro", ".gz", ".zip", ".png", ".jpg"),
    *("~", ".bak", ".orig", ".rej"),
)
"""File suffixes of documents, data and backups."""
_MAX_FILE_BYTES = 2_000_000
"""The size above which a file is assumed to be data and is not scanned."""
_MAX_LINKED_FILES = 1_000
"""The maximum number of files to search under a symlink, which may point to a data lake."""


@dataclass(frozen=True, slots=True)
class UnappliedResource:
    """A definition or resource that is not applied. ``name`` is empty if it is computed."""

    file: Path
    line: int
    kind: str
    name: str
    hint: str


def format_warnings(
    candidates: Iterable[UnappliedResource], applied_addresses: Collection[str]
) -> list[Finding]:
    """Returns a warning for each file with candidates that are not in ``applied_addresses``."""
    groups: dict[tuple[Path, str], dict[str, int]] = {}
    for candidate in candidates:
        address = f"{candidate.kind}/{candidate.name}"
        if address not in applied_addresses:
            names = groups.setdefault((candidate.file, candidate.hint), {})
            names.setdefault(address if candidate.name else f"its {candidate.kind}", candidate.line)
    lines = []
    for (file, hint), names in groups.items():
        line = next(iter(names.values()))
        location = f"{file}:{line}" if line else str(file)
        verb = "is" if len(names) == 1 else "are"
        lines.append(
            Finding(
                "not-applied",
                f"{location}: {', '.join(names)} {verb} not applied",
                hint,
                subject=file.name,
            )
        )
    return lines


def scan_directory(directory: Path, scripts: Collection[Path]) -> Iterator[UnappliedResource]:
    """Yields the definitions found by parsing a project. ``scripts`` lists the files that ran."""
    files = list(_project_files(directory))
    trees = {
        file: syntax_tree(file) for file in files if file.name.lower().endswith(_PYTHON_SUFFIXES)
    }
    factories = {name: kind for tree in trees.values() for name, kind in _find_factories(tree)}
    imported_files = _imported_files(trees, scripts)
    executed_definitions = [
        definition
        for file in imported_files
        for definition in _find_definitions(trees[file], factories)
    ]
    names = {(kind, name) for _, kind, name in executed_definitions if name}
    calls = {ast.dump(call) for call, _, _ in executed_definitions}
    for file, tree in trees.items():
        is_main = file in scripts and file.parent == directory
        definition_hint = BIND_DEFINITION_HINT if is_main else _import_hint(file, directory)
        if not tree.body and (constructor := _CONSTRUCTOR_CALL.search(_read_text(file))):
            yield UnappliedResource(
                file, 0, _KINDS_BY_CONSTRUCTOR[constructor[1]], "", _INVALID_PYTHON_HINT
            )
        for call, kind, name in _find_definitions(tree, factories):
            if (kind, name) in names and ast.dump(call) not in calls:
                # The empty name forces a warning even though this address is applied.
                yield UnappliedResource(file, call.lineno, f"{kind}/{name}", "", _CONFLICT_HINT)
            elif name or file not in imported_files:
                hint = MOVE_MODEL_HINT if kind == MODEL_FAMILY_KIND else definition_hint
                yield UnappliedResource(file, call.lineno, kind, name, hint)
    loaded_files = {
        file for file in files if file.suffix.lower() in YAML_SUFFIXES and file.parent == directory
    }
    for file in files:
        if not (
            file in loaded_files or file in trees or file.name.lower().endswith(_IGNORED_SUFFIXES)
        ):
            yield from _scan_resources(file, directory, loaded_files)


def scan_file(file: Path) -> Iterator[UnappliedResource]:
    """Yields the named definitions found by parsing an executed Python file."""
    for call, kind, name in _find_definitions(syntax_tree(file), {}):
        if name:
            hint = MOVE_MODEL_HINT if kind == MODEL_FAMILY_KIND else BIND_DEFINITION_HINT
            yield UnappliedResource(file, call.lineno, kind, name, hint)


def ineffective_code_warnings(file: Path) -> Iterator[Finding]:
    """Yields warnings for no-op statements, redefined models and duplicate dict keys."""
    tree = syntax_tree(file)
    yield from repeated_key_warnings(file, tree)
    yield from unused_statement_warnings(file, tree)
    kinds = _constructor_kinds(tree)
    seen_calls: dict[tuple[str, str, str], ast.Call] = {}
    for statement in tree.body:
        if not (isinstance(statement, ast.Assign) and isinstance(statement.value, ast.Call)):
            continue
        call, variable = statement.value, ast.unparse(statement.targets[0])
        kind, name = kinds.get(_callee_name(call)), _name_argument(call)
        if kind == MODEL_FAMILY_KIND and name:
            previous_call = seen_calls.get((variable, kind, name), call)
            seen_calls[variable, kind, name] = call
            if ast.dump(previous_call) != ast.dump(call):
                yield Finding(
                    "defined-twice",
                    f"{file}:{previous_call.lineno}: {kind}/{name} is defined again in line "
                    f"{call.lineno}; only the latter is applied",
                    "Remove or rename one of them.",
                    subject=file.name,
                    severity="error",
                )


def unused_variant_warnings(file: Path, variables: Mapping[str, object]) -> Iterator[Finding]:
    """Yields a warning for each unused model variable in the same family as ``MODEL``."""
    model = variables.get("MODEL")
    if not (family := getattr(model, "family", None)):
        return
    names = [node for node in ast.walk(syntax_tree(file)) if isinstance(node, ast.Name)]
    used_names = {name.id for name in names if isinstance(name.ctx, ast.Load)}
    for name in names:
        candidate = variables.get(name.id)
        is_variant = candidate is not model and type(candidate) is type(model)
        if name.id not in used_names and is_variant and getattr(candidate, "family", "") == family:
            yield Finding(
                "not-applied",
                f"{file}:{name.lineno}: {name.id} is not used. Only MODEL is applied and trained.",
                subject=file.name,
            )


def _import_hint(file: Path, directory: Path) -> str:
    parts = file.relative_to(directory).with_suffix("").parts
    parts = parts[:-1] if parts[-1] == "__init__" else parts
    move_hint = f"Only {DEFINITIONS_FILE} in the project's folder is read: move the code there"
    if not parts or parts[0] == "definitions" or not all(part.isidentifier() for part in parts):
        return f"{move_hint}."
    if parts[0] in sys.stdlib_module_names:
        return (
            f"{move_hint}. It cannot be imported, because {parts[0]} is a standard library module."
        )
    # A star import also works if the file imports definitions.py in turn.
    return f"{move_hint}, or append this line: from {'.'.join(parts)} import *"


def _project_files(directory: Path, *, follows_links: bool = True) -> Iterator[Path]:
    """Yields a project's files, skipping tests, virtual environments and nested projects."""
    for parent, folders, names in os.walk(directory):
        folders[:] = sorted(name for name in folders if _should_scan(Path(parent, name)))
        for name in sorted(names):
            if not (name.startswith(".") or _is_test(Path(parent, name))):
                yield Path(parent, name)
        for folder in (Path(parent, name) for name in folders if follows_links):
            if folder.is_symlink() and not _paths_overlap(folder.resolve(), directory):
                yield from islice(_project_files(folder, follows_links=False), _MAX_LINKED_FILES)


def _paths_overlap(folder: Path, other: Path) -> bool:
    return folder.is_relative_to(other) or other.is_relative_to(folder)


def _is_test(file: Path) -> bool:
    """Checks whether a file is a pytest module, rather than project code like ``ab_test.py``."""
    if file.name.endswith("_test.py"):
        return "def test" in _read_text(file)
    return file.match("test_*.py") or file.name == "conftest.py"


def _should_scan(folder: Path) -> bool:
    if folder.name.startswith(".") or folder.name in _SKIPPED_FOLDERS:
        return False
    is_environment = any(os.path.exists(folder / marker) for marker in ("pyvenv.cfg", "conda-meta"))
    return not (is_environment or is_project(folder))


def _read_text(file: Path) -> str:
    try:
        if not file.is_file() or file.stat().st_size > _MAX_FILE_BYTES:
            return ""
        content = file.read_bytes()
        is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))  # from PowerShell
        return content.decode("utf-16" if is_utf16 else "utf-8-sig", errors="replace")
    except OSError:
        return ""


def syntax_tree(file: Path) -> ast.Module:
    """Parses a Python file. Returns an empty module if the file is invalid."""
    try:
        with warnings.catch_warnings(action="ignore"):
            return ast.parse(_read_text(file))
    except SyntaxError, ValueError, RecursionError:
        return ast.Module([], [])


def _imported_names(tree: ast.Module) -> Iterator[str]:
    """Yields the dotted name of every import in a module."""
    for node in ast.walk(tree):
        if isinstance(node, ast.Import | ast.ImportFrom):
            module = getattr(node, "module", None)
            yield from (f"{module}.{each.name}" if module else each.name for each in node.names)


def imported_packages(file: Path) -> set[str]:
    """Returns the top-level packages that a file imports."""
    return {name.partition(".")[0] for name in _imported_names(syntax_tree(file))}


def _imported_files(trees: Mapping[Path, ast.Module], scripts: Collection[Path]) -> set[Path]:
    """Returns the executed files and their transitive imports within the project."""
    visited, frontier = set[Path](), trees.keys() & scripts
    while frontier:
        visited |= frontier
        paths = {path for file in frontier for path in _import_paths(file, trees[file])}
        frontier = {
            f for f in trees if (f.parent if f.stem == "__init__" else f.with_suffix("")) in paths
        }
        frontier -= visited
    return visited


def _import_paths(file: Path, tree: ast.Module) -> Iterator[Path]:
    """Yields candidate paths, without suffixes, for the modules that a file imports."""
    for parts in (name.split(".") for name in _imported_names(tree)):
        for length in range(1, len(parts) + 1):
            yield from (folder.joinpath(*parts[:length]) for folder in file.parents)


def _constructor_kinds(tree: ast.Module) -> dict[str, str]:
    """Maps the constructor names in a file, including import aliases, to resource kinds."""
    if not any(name.partition(".")[0] in _DEFINITION_PACKAGES for name in _imported_names(tree)):
        return {}  # other libraries have classes such as Source too
    aliases = (node for node in ast.walk(tree) if isinstance(node, ast.alias))
    return _KINDS_BY_CONSTRUCTOR | {
        a.asname: _KINDS_BY_CONSTRUCTOR[a.name]
        for a in aliases
        if a.asname and a.name in _KINDS_BY_CONSTRUCTOR
    }


def _find_factories(tree: ast.Module) -> Iterator[tuple[str, str]]:
    """Yields the name and resource kind of each function that returns a definition or model."""
    kinds = _constructor_kinds(tree)
    for function in (node for node in tree.body if isinstance(node, ast.FunctionDef)):
        for node in ast.walk(function):
            return_value = node.value if isinstance(node, ast.Return) else None
            if isinstance(return_value, ast.Call) and _callee_name(return_value) in kinds:
                yield function.name, kinds[_callee_name(return_value)]


def _find_definitions(
    tree: ast.Module, factories: Mapping[str, str]
) -> Iterator[tuple[ast.Call, str, str]]:
    """Yields ``(call, kind, name)`` for each definition or model created at import time."""
    kinds = _constructor_kinds(tree)
    for call in _import_time_calls(tree):
        callee = _callee_name(call)
        if callee in kinds:
            name = _name_argument(call)
            yield (
                call,
                kinds[callee],
                name if kinds[callee] == MODEL_FAMILY_KIND else short_name(name),
            )
        elif callee in factories:
            yield call, factories[callee], ""
        elif callee == "replace" and any(kw.arg == "family" for kw in call.keywords):
            yield call, MODEL_FAMILY_KIND, _name_argument(call)
        elif callee == "replace" and kinds and any(kw.arg == "name" for kw in call.keywords):
            yield call, "renamed copy", ""


def _import_time_calls(node: ast.AST) -> Iterator[ast.Call]:
    """Yields the calls outside functions and ``if __name__ == "__main__"`` blocks."""
    stack = [node]  # generated code can be too deep for recursion
    while stack:
        child = stack.pop()
        is_main_guard = isinstance(child, ast.If) and "__name__" in ast.unparse(child.test)
        if is_main_guard or isinstance(child, ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda):
            continue
        if isinstance(child, ast.Call):
            yield child
        stack += reversed(list(ast.iter_child_nodes(child)))


def _callee_name(call: ast.Call) -> str:
    return str(getattr(call.func, "attr", getattr(call.func, "id", "")))


def _name_argument(call: ast.Call) -> str:
    values = [*(kw.value for kw in call.keywords if kw.arg in ("name", "family")), *call.args[:1]]
    return str(values[0].value) if values and isinstance(values[0], ast.Constant) else ""


def _scan_resources(
    file: Path, directory: Path, yaml_files: Iterable[Path]
) -> Iterator[UnappliedResource]:
    """Yields the resources in a file that apply skips, comparing them with ``yaml_files`` files."""
    text = _read_text(file)
    if not _API_VERSION_PATTERN.search(text):
        return
    stem = file.name.partition(".")[0]
    hint = (
        f"Only .yaml and .yml files directly in {directory} are read. "
        f"Save the file there as {stem}.yaml."
    )
    # An editor may have saved changes to deployment.yaml as deployment.yaml.txt.
    is_misnamed = file.parent == directory and file.suffix.lower() != ".json"
    try:
        documents = read_documents(text, str(file))
    except BadInput:
        yield UnappliedResource(file, 0, "content", "", hint)
        return
    applied_documents = {
        d.address: d.data
        for each in yaml_files
        for d in read_documents(_read_text(each), str(each))
    }
    for document in (each for each in documents if each.address):
        kind, _, name = document.address.partition("/")
        line = document.node.start_mark.line + 1
        # An empty name forces a warning even if another file defines the same resource.
        if is_misnamed:
            yield UnappliedResource(file, line, document.address, "", hint)
        elif applied_documents.get(document.address, document.data) != document.data:
            yield UnappliedResource(file, line, document.address, "", _CONFLICT_HINT)
        else:
            yield UnappliedResource(file, line, kind, name, hint)
