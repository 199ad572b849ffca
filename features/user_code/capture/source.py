"""Finds the syntax trees of live functions and classes, also in notebooks."""

from __future__ import annotations
import __future__

import ast
import copy
import dis
import inspect
import linecache
import os
import sys
import tokenize
from collections.abc import Iterator
from functools import lru_cache
from types import CodeType, FunctionType
from typing import Any

from tondo.features.errors import DefinitionError

FunctionNode = ast.FunctionDef | ast.AsyncFunctionDef | ast.Lambda
_SOURCE_HINT = "Define it in a .py file or in a notebook cell."
_CALL_SETUP = frozenset({"PUSH_NULL", "EXTENDED_ARG", "NOP"})


def file_tree(filename: str) -> ast.Module:
    """Parses a file or a notebook cell. The tree is shared, and empty if there is no source."""
    return parse_source(read_source(filename))


def notebook_cells() -> list[str]:
    """Returns the file names of cells, the newest last. They have no modification time."""
    return [name for name, entry in linecache.cache.copy().items() if entry[1:2] == (None,)]


def read_source(filename: str) -> str:
    """Returns the text of a file or a notebook cell, or "" if there is none."""
    if os.path.isfile(filename):  # linecache can miss an edit that keeps the size
        with tokenize.open(filename) as stream:
            return stream.read()
    return "".join(linecache.getlines(filename))


@lru_cache(64)
def parse_source(text: str) -> ast.Module:
    """Returns a shared syntax tree, which is empty if the text is invalid."""
    try:
        return ast.parse(text)
    except SyntaxError:
        return ast.Module([], [])


@lru_cache(64)
def _compile(tree: ast.Module, flags: int) -> CodeType:
    code: CodeType = compile(
        tree, "", "exec", flags | ast.PyCF_ALLOW_TOP_LEVEL_AWAIT, dont_inherit=True
    )
    return code


def nested_code(code: CodeType) -> Iterator[CodeType]:
    """Yields a code object and all those inside it."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from nested_code(constant)


def function_node(function: FunctionType) -> FunctionNode:
    """Returns a copy of a function's syntax tree. Raises DefinitionError if it is not known."""
    code = function.__code__
    tree = file_tree(code.co_filename)
    if not tree.body:
        raise DefinitionError(f"cannot find the source code of {code.co_name}", _SOURCE_HINT)
    candidates = [
        node for node in ast.walk(tree) if isinstance(node, FunctionNode) and _defines(node, code)
    ]
    if not candidates or not _is_current(code, tree):
        raise DefinitionError(
            f"{code.co_filename} has changed since {code.co_name} was imported",
            "Reload the module, or restart Python.",
        )
    return copy.deepcopy(candidates[-1])  # the innermost of nested lambdas


def _defines(node: FunctionNode, code: CodeType) -> bool:
    if not isinstance(node, ast.Lambda):
        first_line = min(each.lineno for each in (node, *node.decorator_list))
        return (node.name, first_line) == (code.co_name, code.co_firstlineno)
    if (code.co_name, code.co_firstlineno) != ("<lambda>", node.lineno):
        return False
    # A line can have several lambdas, so compare the positions of the instructions.
    body = node.body
    start, end = (body.lineno, body.col_offset), (body.end_lineno or 0, body.end_col_offset or 0)
    return all(
        start <= (line, column or 0) and (end_line, end_column) <= end
        for line, end_line, column, end_column in code.co_positions()
        if line and end_line and end_column
    )


def _is_current(code: CodeType, tree: ast.Module) -> bool:
    """Whether the file's text still compiles to the code that is in memory."""
    if any("@pytest_ar" in each.co_names for each in nested_code(code)):
        return True  # pytest has rewritten its assertions
    compiled = _compile(tree, code.co_flags & __future__.annotations.compiler_flag)
    return any(
        _instructions(each) == _instructions(code)
        for each in nested_code(compiled)
        if (each.co_name, each.co_firstlineno) == (code.co_name, code.co_firstlineno)
    )


def _instructions(code: CodeType) -> list[tuple[str, Any]]:
    """Lists instructions, without what differs when a notebook compiles one statement at a time."""
    instructions = []
    for each in dis.get_instructions(code):
        argument = None if each.opcode in dis.hasjrel else each.argval
        if isinstance(argument, CodeType):
            argument = _instructions(argument)
        elif not isinstance(argument, frozenset):
            argument = repr(argument)
        if each.opname not in _CALL_SETUP:
            instructions.append((each.opname, argument))
    return instructions


def written_methods(cls: type) -> list[FunctionType]:
    """Returns the functions in a class's body, without those that a decorator generated."""
    members = (getattr(each, "fget", each) for each in vars(cls).values())
    return [
        member
        for member in map(inspect.unwrap, filter(inspect.isroutine, members))
        if isinstance(member, FunctionType)
        and member.__code__.co_qualname.split(".")[-2:-1] == [cls.__name__]
        and member.__name__ != "__annotate__"
    ]


def class_node(cls: type) -> ast.ClassDef | None:
    """Returns a copy of a class's syntax tree, or None if no single statement defines it."""
    methods = written_methods(cls)
    lines = [function_node(method).lineno for method in methods]
    file = getattr(sys.modules.get(cls.__module__), "__file__", None)
    if methods:
        filenames = [methods[0].__code__.co_filename]
    elif file:
        filenames = [file]
    else:
        filenames = notebook_cells()
    for filename in reversed(filenames):
        nodes = [
            node
            for name, node in _classes(file_tree(filename), "")
            if name == cls.__qualname__
            and all(node.lineno <= line <= (node.end_lineno or 0) for line in lines)
        ]
        if nodes:
            return copy.deepcopy(nodes[0]) if len(nodes) == 1 else None
    return None


def _classes(parent: ast.AST, prefix: str) -> Iterator[tuple[str, ast.ClassDef]]:
    for node in ast.iter_child_nodes(parent):
        if isinstance(node, ast.ClassDef):
            yield prefix + node.name, node
            yield from _classes(node, f"{prefix}{node.name}.")
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef):
            yield from _classes(node, f"{prefix}{node.name}.<locals>.")
        elif not isinstance(node, ast.expr):
            yield from _classes(node, prefix)
