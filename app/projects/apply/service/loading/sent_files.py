"""Finds the files of a project that go to the platform with its code."""

from __future__ import annotations

import ast
import os
import subprocess
from collections.abc import Collection, Iterable, Iterator
from fnmatch import fnmatchcase
from pathlib import Path

from tondo.features.system.project_folders import is_project_entry, list_project_files

_NEVER_WHOLE = ("data", "raw", "models")
"""Folders of a project that hold its tables or other models. Only their named files count."""
_PATH_CALLS = frozenset(
    {"Path", "glob", "join", "joinpath", "listdir", "open", "rglob", "with_name"}
)


def list_uploaded_files(project_dir: Path) -> list[str]:
    """Lists the files to upload, relative to the project directory."""
    command = ["git", "-C", str(project_dir), "ls-files", "-z", "-co", "--exclude-standard"]
    try:
        result = subprocess.run(command, capture_output=True, check=True, timeout=60)
        paths = [Path(name) for name in os.fsdecode(result.stdout).split("\0") if name]
    except OSError, subprocess.SubprocessError:
        paths = []
    paths = paths or [path.relative_to(project_dir) for path in project_dir.rglob("*")]
    excluded_prefixes = ("__pycache__", ".")
    return [
        str(path)
        for path in paths
        if (project_dir / path).is_file()
        and not any(p.startswith(excluded_prefixes) for p in path.parts)
    ]


def find_named_files(statements: Iterable[ast.stmt], folder: Path, project: Path) -> set[Path]:
    """Returns the files whose path, from ``folder`` or above, consists of the code's strings.

    A folder that is named without any of its files counts as a whole.
    """
    strings = [each for statement in statements for each in _strings(statement, is_path=False)]
    names = {part for text, _ in strings for part in text.split("/")}
    patterns = {part for text, is_path in strings if is_path for part in text.split("/")}

    def named_files(parent: Path) -> Iterator[Path]:
        for path in filter(is_project_entry, parent.iterdir()):
            if path.is_file():
                is_match = any(fnmatchcase(path.name, each) for each in patterns if "." in each)
                yield from [path] if is_match or path.name in names else ()
            elif path.name in patterns and path.is_dir():
                is_whole = parent != project or path.name not in _NEVER_WHOLE
                yield from [*named_files(path)] or (list_project_files(path) if is_whole else ())

    parents: Collection[Path] = [p for p in (folder, *folder.parents) if p.is_relative_to(project)]
    return {file for parent in parents for file in named_files(parent)}


def _strings(node: ast.AST, *, is_path: bool) -> Iterator[tuple[str, bool]]:
    """Yields the strings in code, and whether each is in a place where a path would be."""
    children: list[ast.AST] = [*ast.iter_child_nodes(node)]
    match node:
        case ast.Constant(str(text)):
            yield text, is_path or "/" in text
        case ast.JoinedStr(values):
            parts = (str(each.value) if isinstance(each, ast.Constant) else "*" for each in values)
            yield "".join(parts), is_path
            children = [each for each in values if not isinstance(each, ast.Constant)]
        case ast.BinOp(_, ast.Div()) | ast.Assign(_, ast.Constant()):
            is_path = True
        case ast.Call(function, arguments, keywords):
            name = getattr(function, "attr", getattr(function, "id", ""))
            # The files of an external table or a feature's function are not the model's.
            others = ("at",) if name == "custom_model" else ("at", "files")
            children = [function, *arguments, *(k for k in keywords if k.arg not in others)]
            is_path = name in _PATH_CALLS or name == "custom_model"
    for child in children:
        yield from _strings(child, is_path=is_path)
