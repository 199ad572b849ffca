"""Refuses variables and defaults that were computed from the clock before the capture."""

from __future__ import annotations

import ast
import inspect
import sys
from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from importlib.util import resolve_name
from types import FunctionType
from typing import Any

from tondo.features.errors import DefinitionError
from tondo.features.user_code.capture import source
from tondo.features.user_code.capture.imports import is_library
from tondo.features.user_code.clock_calls import dotted_name, imported_names, reads_clock

_RESULT = "return"


@dataclass
class _Block:
    """A module or a call. ``origins`` has the clock call behind each variable, or ""."""

    variables: Mapping[str, Any]
    filename: str = ""
    last_line: int = sys.maxsize
    imports: dict[str, str] = field(default_factory=dict)
    origins: dict[str, str] = field(default_factory=dict)
    functions: dict[str, tuple[ast.FunctionDef, _Block]] = field(default_factory=dict)

    def nested(self) -> _Block:
        origins, functions = {**self.origins, _RESULT: ""}, dict(self.functions)
        return replace(self, origins=origins, functions=functions, last_line=sys.maxsize)


class ClockTracer:
    """Follows the clock through assignments, project imports and the results of helpers."""

    def __init__(self) -> None:
        self._modules: dict[int, _Block] = {}
        self._results: dict[ast.FunctionDef, str] = {}
        self._defaults: dict[tuple[str, int], dict[str, str]] = {}

    def check_variable(self, variables: Mapping[str, Any], name: str) -> None:
        """Raises DefinitionError if a module's variable holds a value from the clock."""
        _reject(name, self._module(variables).origins.get(name, ""))

    def check_function(self, function: FunctionType) -> None:
        """Like ``check_variable``, for a function's defaults and closure."""
        if not (function.__defaults__ or function.__kwdefaults__ or function.__closure__):
            return
        code, block = function.__code__, self._module(function.__globals__).nested()
        block.filename, line = code.co_filename, source.function_node(function).lineno
        for node in ast.walk(source.file_tree(code.co_filename)):
            if isinstance(node, ast.FunctionDef) and node.lineno < line <= (node.end_lineno or 0):
                block = self._enter(node, block)
        for name in code.co_freevars:
            _reject(name, block.origins.get(name, ""))
        for name, origin in self._defaults.get((code.co_filename, line), {}).items():
            _reject(f"the default of {name}", origin)

    def _module(self, variables: Mapping[str, Any]) -> _Block:
        if id(variables) not in self._modules:
            block = self._modules[id(variables)] = _Block(variables)
            file = variables.get("__file__")
            cells = source.notebook_cells() if variables.get("__name__") == "__main__" else []
            for filename in [file] if file else cells:
                tree = source.file_tree(filename)
                block.filename, block.last_line = filename, _running_line(filename)
                block.imports.update(imported_names(tree))
                with suppress(RecursionError):  # a generated expression with hundreds of terms
                    self._run(tree.body, block)
        return self._modules[id(variables)]

    def _project_module(self, name: str) -> _Block:
        is_project = name in sys.modules and not is_library(name)
        return self._module(vars(sys.modules[name])) if is_project else _Block({})

    def _run(self, nodes: Iterable[ast.AST], block: _Block) -> None:
        for node in nodes:
            if getattr(node, "lineno", 0) <= block.last_line and not isinstance(node, ast.expr):
                self._run_statement(node, block)

    def _run_statement(self, node: ast.AST, block: _Block) -> None:
        match node:
            case ast.Assign(targets, value):
                for each in targets:
                    self._assign(each, value, block)
            case ast.AnnAssign(target, _, ast.expr() as value):
                self._assign(target, value, block)
            case ast.AugAssign(target, _, value) if self._origin(value, block):
                self._assign(target, value, block)
            case ast.For():
                self._assign(node.target, node.iter, block)
                self._run(node.body, block)
            case ast.Expr(
                ast.Call(ast.Attribute(owner, "add" | "append" | "extend" | "update")) as call
            ):
                self._assign(owner, call, block)
            case ast.Return(ast.expr() as value):
                block.origins[_RESULT] = block.origins.get(_RESULT) or self._origin(value, block)
            case ast.FunctionDef():
                self._define(node, block)
            case ast.ClassDef(name):
                self._run(node.body, body := block.nested())
                attributes = sorted(body.origins.items() - block.origins.items())
                block.origins.update({f"{name}.{key}": origin for key, origin in attributes})
            case ast.ImportFrom():
                with suppress(ImportError):
                    self._import(node, block)
            case ast.If(ast.Compare(ast.Name("__name__"), [ast.Eq()])):
                is_main = block.variables.get("__name__") == "__main__"
                self._run(node.body if is_main else node.orelse, block)
            case _ if not isinstance(node, ast.AsyncFunctionDef):
                self._run(ast.iter_child_nodes(node), block)

    def _define(self, node: ast.FunctionDef, block: _Block) -> None:
        block.functions[node.name], block.origins[node.name] = (node, replace(block)), ""
        args = node.args
        positional = zip((args.posonlyargs + args.args)[::-1], args.defaults[::-1], strict=False)
        self._defaults[block.filename, node.lineno] = {
            parameter.arg: self._origin(value, block)
            for parameter, value in (
                *positional,
                *zip(args.kwonlyargs, args.kw_defaults, strict=True),
            )
            if value
        }

    def _import(self, node: ast.ImportFrom, block: _Block) -> None:
        path = "." * node.level + (node.module or "")
        module = self._project_module(resolve_name(path, block.variables.get("__package__")))
        for alias in node.names:
            for name in [*module.origins] if alias.name == "*" else [alias.name]:
                block.origins[alias.asname or name] = module.origins.get(name, "")
                if name in module.functions:
                    block.functions[alias.asname or name] = module.functions[name]

    def _assign(self, target: ast.expr, value: ast.expr, block: _Block) -> None:
        match target:
            case ast.Name(name):
                block.origins[name] = self._origin(value, block)
            case ast.Tuple(items) | ast.List(items):
                values = getattr(value, "elts", [])
                for index, item in enumerate(items):
                    self._assign(item, values[index] if len(values) == len(items) else value, block)
            case ast.Subscript(ast.Name(name)) | ast.Attribute(ast.Name(name)):
                # One column from the clock says nothing about the others in a data frame.
                is_table = hasattr(type(block.variables.get(name)), "columns")
                if not (is_table or name in block.imports or block.origins.get(name)):
                    block.origins[name] = self._origin(value, block)

    def _enter(self, function: ast.FunctionDef, outer: _Block) -> _Block:
        block = outer.nested()
        block.origins.update({n.arg: "" for n in ast.walk(function.args) if isinstance(n, ast.arg)})
        self._run(function.body, block)
        return block

    def _origin(self, node: ast.AST, block: _Block) -> str:
        match node:
            case ast.Lambda() | ast.Constant():
                return ""
            case ast.Name(name):
                return block.origins.get(name, "")
            case ast.Attribute(owner, name):
                module = self._project_module(dotted_name(owner, block.imports))
                if origin := module.origins.get(name) or block.origins.get(dotted_name(node, {})):
                    return origin
            case ast.Call() if origin := self._call_origin(node, block):
                return origin
            case ast.ListComp() | ast.SetComp() | ast.DictComp() | ast.GeneratorExp():
                block = block.nested()
                for loop in node.generators:
                    self._assign(loop.target, loop.iter, block)
        return next(filter(None, (self._origin(n, block) for n in ast.iter_child_nodes(node))), "")

    def _call_origin(self, call: ast.Call, block: _Block) -> str:
        if reads_clock(call, block.imports):
            return f"`{ast.unparse(call)}` at {block.filename}:{call.lineno}"
        module, _, name = dotted_name(call.func, block.imports).rpartition(".")
        helper = block.functions.get(dotted_name(call.func, {}))
        if not (helper := helper or self._project_module(module).functions.get(name)):
            return ""
        function, outer = helper
        if function not in self._results:
            self._results[function] = ""  # it may call itself
            self._results[function] = self._enter(function, outer).origins[_RESULT]
        return self._results[function]


def _running_line(filename: str) -> int:
    """Returns how far a module has run, since later assignments do not affect the capture."""
    frame = inspect.currentframe()
    while frame := frame and frame.f_back:
        if (frame.f_code.co_filename, frame.f_code.co_name) == (filename, "<module>"):
            return frame.f_lineno
    return sys.maxsize


def _reject(name: str, origin: str) -> None:
    if origin:
        raise DefinitionError(
            f"{name} comes from {origin}, so it would be frozen now and change with every plan",
            "Write a fixed value, or pass the time as an argument: the event's time column, or "
            "query_time() outside of an aggregation.",
        )
