"""Recognizes calls that read the wall clock in source code."""

from __future__ import annotations

import ast
import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from pathlib import Path

_CURRENT_DATE = re.compile(r"(.+\.)?(date|datetime|Timestamp|arrow|pendulum)\.(now|today|utcnow)")
_CURRENT_TIME = re.compile(r"time\.(time|time_ns|ctime|gmtime|localtime)")
_PARSER = re.compile(r"pandas\.(Timestamp|to_datetime)|numpy\.datetime64")
_OUTPUT = re.compile(r"print|.+\.(debug|info|warning|error|exception)")


def _imported_names(tree: ast.AST) -> dict[str, str]:
    """Returns the dotted path that each imported name stands for."""
    return {
        alias.asname or alias.name: f"{getattr(node, 'module', '')}.{alias.name}".lstrip(".")
        for node in ast.walk(tree)
        if isinstance(node, ast.Import | ast.ImportFrom)
        for alias in node.names
    }


def _dotted_name(node: ast.AST, imports: Mapping[str, str]) -> str:
    """Returns the path of a name or its attribute, or "" for other expressions."""
    if isinstance(node, ast.Attribute):
        return (owner := _dotted_name(node.value, imports)) and f"{owner}.{node.attr}"
    return imports.get(node.id, node.id) if isinstance(node, ast.Name) else ""


def _reads_clock(call: ast.Call, imports: Mapping[str, str]) -> bool:
    """Whether a call returns the current date or time."""
    path = _dotted_name(call.func, imports)
    if _PARSER.fullmatch(path) and call.args:
        return getattr(call.args[0], "value", "") in ("now", "today")
    if path == "time.strftime":
        return len(call.args) == 1
    return bool(_CURRENT_DATE.fullmatch(path) or (_CURRENT_TIME.fullmatch(path) and not call.args))


def clock_calls(folder: Path, entry: str) -> Iterator[str]:
    """Yields the calls such as ``date.today()`` that could affect a result."""
    trees = {file: ast.parse(file.read_bytes()) for file in sorted(folder.rglob("*.py"))}
    used_names = {entry}
    for node in (node for tree in trees.values() for node in ast.walk(tree)):
        match node:
            case ast.Name(name) | ast.Attribute(_, name) | ast.alias(name):
                used_names.add(name)
    for tree in trees.values():
        imports = _imported_names(tree)
        for call in _relevant_calls(tree, used_names):
            if _reads_clock(call, imports):
                yield ast.unparse(call)


def reads_clock(statements: Iterable[ast.stmt], module: Iterable[ast.stmt]) -> bool:
    """Whether the clock could affect a result of some of a module's statements."""
    tree = ast.Module([*statements], [])
    names = {node.name for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)}
    imports = _imported_names(ast.Module([*module], []))
    return any(_reads_clock(call, imports) for call in _relevant_calls(tree, names))


def _relevant_calls(tree: ast.AST, used_names: Collection[str]) -> Iterator[ast.Call]:
    """Skips messages, and the unused functions of a module that is stored whole."""
    nodes = [tree]
    while nodes:
        match node := nodes.pop():
            case ast.FunctionDef(name) if not (name in used_names or name.startswith("__")):
                continue
            case ast.Raise() | ast.If(ast.Compare(ast.Name("__name__"))):
                continue
            case ast.Call(function) if _OUTPUT.fullmatch(_dotted_name(function, {})):
                continue
            case ast.Call():
                yield node
        nodes.extend(ast.iter_child_nodes(node))
