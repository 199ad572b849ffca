"""Lists the statements with which a project changes the state of modules, without running them.

Objects are identified by dotted paths, such as ``decimal.getcontext().prec``. The scan follows
aliases, imports of project modules, and calls of project functions.
"""

from __future__ import annotations

import ast
import re
import sys
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field, replace
from importlib.util import resolve_name

from tondo.features.user_code.capture import source
from tondo.features.user_code.capture.imports import project_file

_SETTER = re.compile(r"set(?!diff|xor).*|register.*|field_size_limit")
_COMMAND = re.compile(
    r"(add|del|remove|use|update)_.+|(unregister|install|enable|disable|config|patch|monkey).*"
    r"|init|initialize|use|load_userdict|simplefilter|filterwarnings|putenv|pandas"
)
"""Functions that change a setting if they are called only for their effect."""
_MUTATOR = re.compile(r"add|append|clear|discard|extend|insert|pop|remove|reverse|sort|update")
_GETTER = re.compile(r"get_?(context|config|current|default|instance|options|registry|settings)")
_TEMPORARY = {"catch_warnings": "warnings.", "localcontext": "decimal.", "errstate": "numpy.seterr"}
"""Context managers, and the paths whose changes they undo."""


@dataclass(frozen=True, slots=True)
class SideEffect:
    """A change to ``path``. ``key`` is its subscript or first argument, if that is a string."""

    path: str
    key: str
    text: str = field(compare=False)
    filename: str = field(compare=False)
    line: int = field(compare=False)
    module: str = field(compare=False)  # whose top level caused it


@dataclass(frozen=True, slots=True)
class _Block:
    """The body of a module, class or function, with the path that each name stands for."""

    module: str
    filename: str
    prefix: str
    names: dict[str, str]
    global_names: set[str] = field(default_factory=set)


class SideEffectScanner:
    """Collects ``effects``, the names in the scanned ``modules``, and the ``texts`` of files."""

    def __init__(self, *, follows_imports: bool = True) -> None:
        self.effects: list[SideEffect] = []
        self.modules: dict[str, dict[str, str]] = {}
        self.texts: dict[str, str] = {}
        self._follows_imports, self._running_module = follows_imports, ""
        self._functions: dict[str, tuple[ast.FunctionDef, _Block]] = {}
        self._classes: dict[str, str] = {}  # by the path of a class or an instance
        self._entered: set[tuple[object, ...]] = set()
        self._stack: list[ast.FunctionDef] = []

    def scan_file(self, module: str, filename: str, text: str | None = None) -> None:
        """Scans the top level of a module or a notebook cell, once."""
        if filename in self.texts:
            return
        self.texts[filename] = source.read_source(filename) if text is None else text
        outer_module, self._running_module = self._running_module, module
        block = _Block(module, filename, module, self.modules.setdefault(module, {}))
        with suppress(RecursionError):  # a generated expression with hundreds of terms
            self._visit_all(source.parse_source(self.texts[filename]).body, block)
        self._running_module = outer_module

    def scan_calls(self, names: set[str]) -> None:
        """Scans the functions and methods that have one of these names or paths."""
        scanned: set[str] = set()
        while paths := sorted(self._functions.keys() - scanned):
            scanned.update(paths)
            for path in paths:
                node, block = self._functions[path]
                if path in names or node.name in names:
                    self._running_module = block.module
                    self._enter(path, [])

    def _visit_all(self, nodes: Iterable[ast.AST], block: _Block) -> None:
        for node in nodes:
            self._visit(node, block)

    def _visit(self, node: ast.AST, block: _Block) -> None:
        match node:
            case ast.Import() | ast.ImportFrom():
                self._import(node, block)
            case ast.FunctionDef() | ast.ClassDef():
                self._define(node, block)
            case ast.Lambda() | ast.AsyncFunctionDef():
                pass
            case ast.Global(names):
                block.global_names.update(names)
            case ast.If(ast.Compare(ast.Name("__name__"), [ast.Eq()])):
                self._visit_all(node.body if block.module == "__main__" else node.orelse, block)
            case ast.With():
                self._visit_with(node, block)
            case ast.Assign() | ast.AnnAssign() | ast.AugAssign() | ast.Delete():
                self._visit_assignment(node, block)
            case ast.Name(name, ast.Store()):
                block.names[name] = f"{block.prefix}.{name}"
            case ast.Expr(ast.Call() as call):
                self._visit_call(call, block, is_statement=True)
            case ast.Call():
                self._visit_call(node, block, is_statement=False)
            case _:
                self._visit_all(ast.iter_child_nodes(node), block)

    def _path(self, node: ast.AST | None, block: _Block) -> str:
        """Returns the path of an expression, or "" for a new or unknown object."""
        match node:
            case ast.Name(name):
                return block.names.get(name, "")
            case ast.Attribute(value, name) if owner := self._path(value, block):
                return self._member(owner, name)
            case ast.Subscript(value, key) if not isinstance(key, ast.Slice):
                return (owner := self._path(value, block)) and f"{owner}.[]"
            case ast.Call(function):
                path = self._path(function, block)
                if path in self._classes:
                    self._classes[f"{path}()"] = self._classes[path]
                if path in self._classes or _GETTER.fullmatch(path.rpartition(".")[2]):
                    return f"{path}()"
        return ""

    def _exported_names(self, module: str) -> list[str]:
        variables = getattr(sys.modules.get(module), "__dict__", {})
        names = self.modules.get(module) or variables
        return [*variables.get("__all__", (name for name in names if not name.startswith("_")))]

    def _member(self, owner: str, name: str) -> str:
        variables = getattr(sys.modules.get(owner), "__dict__", {})
        if name in sys.modules and variables.get(name) is sys.modules[name]:
            return name  # a module that another has imported, as in os.sys.path
        return self.modules.get(owner, {}).get(name, f"{owner}.{name}")

    def _import(self, node: ast.Import | ast.ImportFrom, block: _Block) -> None:
        if isinstance(node, ast.Import):
            for alias in node.names:
                self._scan_module(alias.name)
                path = alias.name if alias.asname else alias.name.partition(".")[0]
                block.names[alias.asname or path] = path
            return
        is_package = block.filename.endswith("__init__.py")
        package = block.module if is_package else block.module.rpartition(".")[0]
        with suppress(ImportError):
            module = resolve_name("." * node.level + (node.module or ""), package)
            for alias in node.names:
                self._scan_module(f"{module}.{alias.name}")
                names = [alias.name]
                if alias.name == "*":
                    names = self._exported_names(module)
                for name in names:
                    block.names[alias.asname or name] = self._member(module, name)

    def _scan_module(self, name: str) -> None:
        parts = name.split(".") if self._follows_imports else []
        for module in (".".join(parts[: index + 1]) for index in range(len(parts))):
            if module not in self.modules and (filename := project_file(module)):
                self.scan_file(module, filename)

    def _define(self, node: ast.FunctionDef | ast.ClassDef, block: _Block) -> None:
        for each in node.decorator_list:
            call = each if isinstance(each, ast.Call) else ast.Call(each, [], [])
            self._visit_call(ast.copy_location(call, each), block, is_statement=False)
            factory = f"{self._path(call.func, block)}()."  # it may return the actual decorator
            for inner in [path for path in self._functions if path.startswith(factory)]:
                self._enter(inner, [])
        path = block.names[node.name] = f"{block.prefix}.{node.name}"
        if isinstance(node, ast.FunctionDef):
            self._functions[path] = node, block
        else:
            self._classes[path] = path
            self._visit_all(node.body, replace(block, prefix=path, names=dict(block.names)))

    def _visit_with(self, node: ast.With, block: _Block) -> None:
        self._visit_all(filter(None, (item.optional_vars for item in node.items)), block)
        start, managers = len(self.effects), " ".join(map(ast.unparse, node.items))
        self._visit_all(node.body, block)
        undone = tuple(path for name, path in _TEMPORARY.items() if name in managers)
        self.effects[start:] = [e for e in self.effects[start:] if not e.path.startswith(undone)]

    def _visit_assignment(
        self, node: ast.Assign | ast.AnnAssign | ast.AugAssign | ast.Delete, block: _Block
    ) -> None:
        if value := getattr(node, "value", None):
            self._visit(value, block)
        path = self._path(value, block)
        targets = [*node.targets] if isinstance(node, ast.Assign | ast.Delete) else [node.target]
        while targets:
            match targets.pop():
                case ast.Tuple(items) | ast.List(items):
                    targets, path = [*targets, *items], ""
                case ast.Attribute(parent, name) if owner := self._path(parent, block):
                    self._record(f"{owner}.{name}", None, node, block)
                case ast.Subscript(parent, key) if owner := self._path(parent, block):
                    self._record(f"{owner}.[]", key, node, block)
                case ast.Name(name) if name in block.global_names:
                    self._record(f"{block.module}.{name}", None, node, block)
                case ast.Name(name) if isinstance(node, ast.AugAssign):
                    if isinstance(value, ast.List | ast.Set | ast.Dict):  # changed in place
                        self._record(f"{block.names.get(name)}.[]", None, node, block)
                case ast.Name(name) if isinstance(value, ast.Call) and path in self._classes:
                    block.names[name] = f"{block.prefix}.{name}"
                    self._classes[block.names[name]] = self._classes[path]
                case ast.Name(name):
                    block.names[name] = path or f"{block.prefix}.{name}"

    def _visit_call(self, call: ast.Call, block: _Block, is_statement: bool) -> None:
        self._visit_all(ast.iter_child_nodes(call), block)
        path, arguments = self._path(call.func, block), [self._path(a, block) for a in call.args]
        owner, _, name = path.rpartition(".")
        if (method := f"{self._classes.get(owner)}.{name}") in self._functions:
            self._enter(method, [owner, *arguments])
        elif path in self._functions or path in self._classes:
            self._enter(path, arguments)
            self._enter(f"{path}.__init__", ["", *arguments])
        elif getattr(call.func, "id", "") in ("setattr", "delattr") and len(arguments) > 1:
            self._record(f"{arguments[0]}.{_string(call.args[1])}", None, call, block)
        elif (
            (_SETTER.fullmatch(name) and (is_statement or call.args or call.keywords))
            or (_COMMAND.fullmatch(name) and is_statement)
            or (_MUTATOR.fullmatch(name) and "." in owner and owner not in sys.modules)
        ):
            self._record(path, next(iter(call.args), None), call, block)

    def _enter(self, path: str, arguments: list[str]) -> None:
        if path not in self._functions:
            return
        node, outer = self._functions[path]
        if (
            key := (node, self._running_module, *arguments)
        ) in self._entered or node in self._stack:
            return
        self._entered.add(key)
        parameters = [each.arg for each in ast.walk(node.args) if isinstance(each, ast.arg)]
        names = {**self.modules[outer.module], **outer.names, **dict.fromkeys(parameters, "")}
        names.update(zip(parameters, arguments, strict=False))
        self._stack.append(node)
        self._visit_all(node.body, _Block(outer.module, outer.filename, f"{path}()", names))
        self._stack.pop()

    def _record(
        self, path: str, key: ast.expr | None, node: ast.stmt | ast.expr, block: _Block
    ) -> None:
        location = block.filename, node.lineno, self._running_module
        self.effects.append(SideEffect(path, _string(key), ast.unparse(node), *location))


def _string(node: ast.expr | None) -> str:
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else ""
