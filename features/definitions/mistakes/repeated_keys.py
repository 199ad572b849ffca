"""Finds features, columns and rules that are lost to duplicate dict keys."""

from __future__ import annotations

import ast
from collections.abc import Iterator, Mapping
from pathlib import Path

from tondo.features.findings import Finding

_DictEntry = tuple[ast.Constant, ast.expr]


def repeated_key_warnings(file: Path, tree: ast.Module) -> list[Finding]:
    """Returns a warning for each duplicate dict key that can be detected statically."""
    variables: dict[str, list[_DictEntry]] = {}
    warnings: list[Finding] = []
    for statement in tree.body:
        for node in ast.walk(statement):
            if isinstance(node, ast.Dict):
                warnings += map(Finding.as_warning, _collisions(file, _dict_entries(node, {})))
            elif isinstance(node, ast.keyword) and node.arg == "features":
                warnings += _collisions(file, _dict_entries(node.value, {}))  # a feature is lost
                # {**defaults, **overrides} may replace entries on purpose, and elsewhere it does.
                merged = _dict_entries(node.value, variables)
                warnings += map(Finding.as_warning, _collisions(file, merged))
            elif isinstance(node, ast.DictComp):
                warnings += _comprehension_warnings(file, node)
            elif isinstance(node, ast.For):
                warnings += _loop_warnings(file, node)
        match statement:
            case ast.Assign([ast.Subscript(ast.Name(name), ast.Constant() as key)], value):
                if name not in _variable_names(value):  # otherwise it refines the entry on purpose
                    variables[name] = [*variables.get(name, ()), (key, value)]
            case ast.AugAssign(ast.Name(name), ast.BitOr(), value) | ast.Expr(
                ast.Call(ast.Attribute(ast.Name(name), "update"), [value])
            ):
                variables[name] = [*variables.get(name, ()), *_dict_entries(value, variables)]
            case ast.Assign([target, *_], value):
                variables[ast.unparse(target)] = _dict_entries(value, variables)
    return list(dict.fromkeys(warnings))


def _dict_entries(node: ast.expr, variables: Mapping[str, list[_DictEntry]]) -> list[_DictEntry]:
    """Returns a dict's constant-key entries, including those merged from other dicts."""
    if isinstance(node, ast.Name):
        return variables.get(node.id, [])
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.BitOr):
        return [*_dict_entries(node.left, variables), *_dict_entries(node.right, variables)]
    entries: list[_DictEntry] = []
    if isinstance(node, ast.Dict):
        for key, value in zip(node.keys, node.values, strict=True):
            if key is None:
                entries += _dict_entries(value, variables)
            elif isinstance(key, ast.Constant):
                entries.append((key, value))
    return entries


def _collisions(file: Path, entries: list[_DictEntry]) -> Iterator[Finding]:
    values_by_key: dict[object, ast.expr] = {}
    for key, value in entries:
        previous_value, values_by_key[key.value] = values_by_key.get(key.value, value), value
        if ast.dump(previous_value) != ast.dump(value):
            yield Finding(
                "defined-twice",
                f"{file}:{previous_value.lineno}: the key {key.value!r} is defined again in "
                f"line {key.lineno}; only the latter is used",
                "Remove or rename one of them.",
                subject=file.name,
                severity="error",
            )


def _comprehension_warnings(file: Path, node: ast.DictComp) -> Iterator[Finding]:
    """Warns about loops that vary the value but not the key, as with a missing f-string prefix."""
    key_variables = _variable_names(node.key)
    for loop in reversed(node.generators):
        targets = _variable_names(loop.target)
        if targets & key_variables:
            key_variables |= _variable_names(loop.iter)
        elif (value_variables := targets & _variable_names(node.value)) and not loop.ifs:
            yield _same_key_warning(file, node.key, min(value_variables))


def _loop_warnings(file: Path, loop: ast.For) -> Iterator[Finding]:
    """Warns about a ``for`` loop that assigns different values to the same dict key."""
    loop_variables = _variable_names(loop.target)
    for statement in _loop_body(loop):
        if isinstance(statement, ast.For):
            if _variable_names(statement.iter) & loop_variables:
                loop_variables |= _variable_names(statement.target)
            continue
        match statement:
            case ast.Assign([ast.Subscript(ast.Name(name), key) as target], value):
                value_variables = loop_variables & _variable_names(value)
                if (
                    value_variables
                    and not loop_variables & _variable_names(target)
                    and not _is_read_in_loop(name, loop)
                ):
                    yield _same_key_warning(file, key, min(value_variables))
            case ast.Assign(targets):
                loop_variables = loop_variables.union(*map(_variable_names, targets))


def _loop_body(loop: ast.For) -> Iterator[ast.stmt]:
    """Yields a loop's top-level statements, recursing into nested loops."""
    for statement in loop.body:
        yield statement
        if isinstance(statement, ast.For):
            yield from _loop_body(statement)


def _is_read_in_loop(name: str, loop: ast.For) -> bool:
    """Checks whether a loop uses the named dict for anything other than item assignment."""
    nodes = list(ast.walk(loop))
    assignment_targets = [
        n.value for n in nodes if isinstance(n, ast.Subscript) and type(n.ctx) is ast.Store
    ]
    return any(
        isinstance(n, ast.Name) and n.id == name and n not in assignment_targets for n in nodes
    )


def _same_key_warning(file: Path, key: ast.expr, variable: str) -> Finding:
    return Finding(
        "defined-twice",
        f"{file}:{key.lineno}: the key {ast.unparse(key)} does not depend on {variable}, so only "
        "the last value is used",
        f"Include {variable} in the key.",
        subject=file.name,
        severity="error",
    )


def _variable_names(node: ast.expr) -> set[str]:
    return {each.id for each in ast.walk(node) if isinstance(each, ast.Name)}
