"""Writes one module with functions and classes, and the current values of their variables.

Project code is copied, and libraries are imported. Variables from different modules or closures
that share a name get a numbered suffix.
"""

from __future__ import annotations

import ast
import functools
import inspect
import sys
from collections import namedtuple
from collections.abc import Hashable, Iterable, Mapping
from pathlib import PurePath
from types import FunctionType, ModuleType
from typing import Any

from tondo.features.errors import DefinitionError
from tondo.features.user_code.capture import source, syntax
from tondo.features.user_code.capture.class_members import class_constants, take_method_defaults
from tondo.features.user_code.capture.imports import Imports, is_library, public_location
from tondo.features.user_code.capture.reflection import reject_reflection
from tondo.features.user_code.capture.scopes import MISSING, Scope
from tondo.features.user_code.capture.values import LOAD_HINT, ValueWriter, is_nan
from tondo.features.user_code.specs import DeclaredFunction

_CACHE_TYPE = type(functools.cache(len))
_PATH_HINT = (
    "List the file in files=, and use that relative path inside the function, as in "
    "Path({!r}).read_text(). Listed files are in its working directory."
)


class ModuleWriter:
    """Builds the text of a module. Its methods raise DefinitionError for unsupported values."""

    def __init__(self, *, allows_tondo: bool = False) -> None:
        self.imports = Imports(allows_tondo=allows_tondo)
        self.requirements: list[str] = []
        self._values = ValueWriter(self.reference)
        self._statements: list[str] = []
        self._used_names: set[str] = set()
        self._last_suffixes: dict[str, int] = {}
        self._variable_names: dict[Hashable, str] = {}
        self._objects: dict[int, tuple[str, Any]] = {}  # holds each object, so that ids stay unique
        self._pending: dict[str, tuple[Any, tuple[str, str] | None]] = {}
        self._undefined: dict[Hashable, str] = {}
        self._assigned: set[Hashable] = set()
        self._current_name = ""

    def reference(self, value: Any, default_name: str = "value") -> str:
        """Returns the name of a value in the module, after defining it."""
        if id(value) not in self._objects:
            preferred_name = str(getattr(value, "__name__", "")).rpartition(".")[2]
            name = self._new_name(preferred_name if preferred_name.isidentifier() else default_name)
            self._objects[id(value)], self._pending[name] = (name, value), (value, None)
        name = self._objects[id(value)][0]
        self._define_pending(name)
        return name

    def add_adapter(
        self, function: str, parameters: Iterable[inspect.Parameter], constants: Mapping[str, Any]
    ) -> str:
        """Adds a function that passes constants and its positional arguments on to another."""
        name, args = self._new_name(f"call_{function}"), self._new_name("args")
        arguments, position = [], 0
        for parameter in parameters:
            if parameter.name in constants:
                value = self._current_name = self._new_name(parameter.name)
                self._statements.append(
                    f"{value} = {self._values.write(constants[parameter.name])}"
                )
            else:
                value, position = f"{args}[{position}]", position + 1
            is_keyword = parameter.kind is parameter.KEYWORD_ONLY
            arguments.append(f"{parameter.name}={value}" if is_keyword else value)
        self._statements.append(
            f"def {name}(*{args}):\n    return {function}({', '.join(arguments)})"
        )
        return name

    def finish(self) -> str:
        """Defines the remaining variables, and returns the module's text."""
        self._define_all_except(set())
        for variable, name in self._undefined.items():
            if variable not in self._assigned:
                raise DefinitionError(
                    f"its code uses {name!r}, which is not defined",
                    "Define or import it before the function is used in a definition.",
                )
        return "\n\n".join(("from __future__ import annotations", *self._statements)) + "\n"

    def _new_name(self, preferred_name: str) -> str:
        name, number = preferred_name, self._last_suffixes.get(preferred_name, 1)
        while name in self._used_names:
            number += 1
            name = f"{preferred_name}__{number}"
        self._used_names.add(name)
        self._last_suffixes[preferred_name] = number
        return name

    def _define_all_except(self, names: set[str]) -> None:
        while name := next((each for each in self._pending if each not in names), None):
            self._define_pending(name)

    def _define_pending(self, name: str) -> None:
        if name not in self._pending:
            return
        outer_name = self._current_name
        if name in self._variable_names.values():
            self._current_name = name.partition("__")[0] or name
        try:
            self._define(name, *self._pending.pop(name))
        except RecursionError:
            raise DefinitionError(f"{name} contains itself or is too deep", LOAD_HINT) from None
        self._current_name = outer_name

    def _resolve(self, scope: Scope, name: str, attributes: list[str], is_immediate: bool) -> str:
        """Returns the expression for a variable and the attributes that are read from it."""
        if name == "__name__":
            return ".".join((name, *attributes))
        if name == "__file__":
            raise DefinitionError(
                "its code uses __file__, but runs in another folder",
                _PATH_HINT.format("rates.json"),
            )
        variable, value = scope.lookup(name)
        if value is globals:
            raise DefinitionError("its code uses globals()", "Refer to each variable by name.")
        while attributes and isinstance(value, ModuleType) and not is_library(value.__name__):
            attribute = attributes.pop(0)
            name, variable = f"{name}__{attribute}", (id(vars(value)), attribute)
            value = getattr(value, attribute, MISSING)
        self._import_submodules(value, attributes)
        earlier_names = set(self._pending)
        if variable not in self._variable_names:
            self._variable_names[variable] = self._add_variable(scope, name, value)
        if value is MISSING and not is_immediate:  # else it is in an annotation
            self._undefined[variable] = name
        new_name = self._variable_names[variable]
        if is_immediate:
            self._define_all_except(earlier_names - {new_name})
        return ".".join((new_name, *attributes))

    def _add_variable(self, scope: Scope, name: str, value: Any) -> str:
        is_code = callable(value) or isinstance(value, ModuleType)
        if is_code and self._objects.get(id(value), ("",))[0] == name:
            return name
        new_name = self._new_name(name)
        if value is not MISSING:
            is_data = type(value) in (dict, list, set)  # the user may have changed a library's
            self._pending[new_name] = value, None if is_data else scope.library_import(name, value)
            # Python may or may not share equal immutable values, which must not affect the digest.
            hash_method: object = type(value).__hash__
            has_identity = hash_method in (None, object.__hash__) and value is not None
            if is_code or has_identity or is_nan(value):
                self._objects.setdefault(id(value), (new_name, value))
        return new_name

    def _import_submodules(self, value: Any, attributes: list[str]) -> None:
        """Imports ``urllib.parse`` for ``urllib.parse.quote``, which ``import urllib`` does not."""
        for attribute in attributes:
            if not isinstance(value, ModuleType):
                return
            path, value = f"{value.__name__}.{attribute}", getattr(value, attribute, None)
            if isinstance(value, ModuleType) and value.__name__ == path:
                self.reference(value)

    def _define(self, name: str, value: Any, location: tuple[str, str] | None) -> None:
        if self._objects.get(id(value), (name,))[0] != name:
            self._assign(name, self.reference(value))
        elif isinstance(value, DeclaredFunction):
            self._define_declared(name, value)
        elif isinstance(value, ModuleType):
            self._import_module(name, value)
        elif location := location or public_location(value):
            self._import_name(name, *location)
        elif _is_project_function(value):
            self._define_function(name, value)
        elif isinstance(value, type) and not is_library(value.__module__):
            self._define_class(name, value)
        elif text := self._values.write_data(value):
            self._assign(name, text)
        elif callable(value) and not isinstance(value, type):
            self._define_callable(name, value)
        else:
            self._define_instance(name, value)

    def _assign(self, target: str, expression: str) -> None:
        self._statements.append(f"{target} = {expression}")

    def _define_declared(self, name: str, declared: DeclaredFunction) -> None:
        if declared.load or declared.files:
            raise DefinitionError(
                f"its code calls {name}, which has load= or files=",
                f"Nest the calls in the expression instead: outer({name}(col('x'))).",
            )
        self.requirements += declared.requirements
        self._assign(name, self.reference(declared.function))

    def _import_module(self, name: str, module: ModuleType) -> None:
        if not is_library(module.__name__):
            raise DefinitionError(
                f"its code uses the module {module.__name__} as a value",
                "Read its attributes by name, or import it inside the function.",
            )
        self.imports.reject_tondo(module.__name__)
        alias = "" if name == module.__name__ else f" as {name}"
        self._statements.append(f"import {module.__name__}{alias}")

    def _import_name(self, name: str, module: str, attribute: str) -> None:
        self.imports.reject_tondo(module)
        alias = "" if name == attribute else f" as {name}"
        if alias or module != "builtins":
            self._statements.append(f"from {module} import {attribute}{alias}")

    def _relocate(self, statement: ast.stmt, scope: Scope) -> Any:
        """Returns a copy of a statement that uses this module's names for its variables."""
        reject_reflection(statement)
        syntax.simplify(statement, scope.cells)
        self.imports.follow(statement, scope.variables.get("__package__") or "")
        statement, uses = syntax.analyze(statement)
        self._assigned.update(scope.lookup(name)[0] for name in uses.assigned)
        syntax.rename_globals(statement, uses, functools.partial(self._resolve, scope))
        return statement

    def _define_function(
        self, name: str, function: FunctionType, decorators: Iterable[ast.expr] = ()
    ) -> None:
        node, scope, write = (
            source.function_node(function),
            Scope.of([function]),
            self._values.write,
        )
        syntax.set_defaults(node.args, [], {})
        if isinstance(node, ast.Lambda):
            moved, prefix = self._relocate(ast.Expr(node), scope).value, f"{name} = "
        else:
            node.name, node.decorator_list = name, list(decorators)
            moved, prefix = self._relocate(node, scope), ""
        self._write_defaults(moved.args, function)
        self._statements.append(prefix + ast.unparse(moved))
        if function.__name__ != name:
            self._assign(f"{name}.__name__", repr(function.__name__))
        for attribute, value in vars(function).items():
            if not attribute.startswith("__") and attribute != "cache_parameters":
                self._assign(f"{name}.{attribute}", write(value))

    def _write_defaults(self, arguments: ast.arguments, function: FunctionType) -> None:
        """Writes the values that the defaults had when the function was defined, as in a loop."""
        write = self._values.write
        keywords = {key: write(value) for key, value in (function.__kwdefaults__ or {}).items()}
        syntax.set_defaults(arguments, [*map(write, function.__defaults__ or ())], keywords)

    def _define_callable(self, name: str, value: Any) -> None:
        """Defines a method, or a function that a library's decorator has wrapped."""
        write = self._values.write
        if type(value) is _CACHE_TYPE:
            cache = f"{write(functools.lru_cache)}(**{value.cache_parameters()})"
            self._assign(name, f"{cache}({write(value.__wrapped__)})")
        elif inspect.ismethod(value) or inspect.isbuiltin(value):
            self._assign(name, f"({write(value.__self__)}).{value.__name__}")
        elif inspect.ismethoddescriptor(value) and hasattr(value, "__objclass__"):
            self._assign(name, f"{write(value.__objclass__)}.{value.__name__}")
        elif isinstance(value, FunctionType) and {"registry", "dispatch"} <= vars(value).keys():
            variants = dict(vars(value)["registry"])
            self._assign(name, f"{write(functools.singledispatch)}({write(variants.pop(object))})")
            for kind, variant in variants.items():
                self._statements.append(f"{name}.register({write(kind)}, {write(variant)})")
        elif decorator := _library_decorator(value):
            self._define_function(name, value.__wrapped__, [decorator])
        else:
            self._define_instance(name, value)

    def _define_class(self, name: str, cls: type) -> None:
        node, methods, write = (
            source.class_node(cls),
            source.written_methods(cls),
            self._values.write,
        )
        if not methods and cls.__bases__ == (tuple,) and "_fields" in vars(cls):
            defaults = write(list(vars(cls)["_field_defaults"].values()))
            fields = f"{cls.__name__!r}, {vars(cls)['_fields']}, defaults={defaults}"
            self._assign(name, f"{write(namedtuple)}({fields})")
            return
        if node is None:
            raise DefinitionError(
                f"cannot find the source code of class {cls.__name__}",
                "Define it once, with a class statement in a .py file or a notebook cell.",
            )
        variables = vars(sys.modules[cls.__module__]) if not methods else {}
        scope = (
            Scope.of(methods) if methods else Scope(variables, {}, variables.get("__file__", ""))
        )
        constants = class_constants(cls, node)
        methods_by_position = take_method_defaults(node, methods)
        for key, statement in syntax.class_assignments(node):
            if key in constants:
                statement.value = ast.Constant(None)
        node.name = name
        moved = self._relocate(node, scope)
        for key, statement in syntax.class_assignments(moved):
            if key in constants:
                statement.value = ast.Name(write(constants[key]))
        moved_methods = [each for each in moved.body if isinstance(each, ast.FunctionDef)]
        for index, method in methods_by_position.items():
            self._write_defaults(moved_methods[index].args, method)
        self._statements.append(ast.unparse(moved))
        if cls.__name__ != name:
            self._assign(f"{name}.__name__", repr(cls.__name__))
        for key in sorted(constants.keys() - dict(syntax.class_assignments(moved)).keys()):
            if not key.startswith("_"):  # assigned after the class was defined
                self._assign(f"{name}.{key}", write(constants[key]))

    def _define_instance(self, name: str, value: Any) -> None:
        kind, write = type(value), self._values.write
        bases = [base for base in kind.__mro__[:-1] if base.__module__ not in ("abc", "typing")]
        if any(is_library(base.__module__) for base in bases):
            self.imports.reject_tondo(kind.__module__)
            raise DefinitionError(
                f"its code uses {self._current_name or name}, but a value of type {kind.__name__} "
                "cannot be stored with the code",
                _PATH_HINT.format(value.name) if isinstance(value, PurePath) else LOAD_HINT,
            )
        self._assign(name, f"{write(object)}.__new__({write(kind)})")
        state: Any = object.__getstate__(value)
        for attributes in state if isinstance(state, tuple) else (state,):
            for key, item in (attributes or {}).items():
                self._statements.append(
                    f"{write(object)}.__setattr__({name}, {key!r}, {write(item)})"
                )


def _is_project_function(value: Any) -> bool:
    return isinstance(value, FunctionType) and not is_library(value.__globals__.get("__name__", ""))


def _library_decorator(wrapper: Any) -> ast.expr | None:
    """Returns the decorator that created a wrapper, such as ``torch.no_grad()``, if it is known."""
    function: Any = getattr(wrapper, "__wrapped__", None)
    if not _is_project_function(function) or hasattr(function, "__wrapped__"):
        return None
    if hasattr(wrapper, "registry"):  # a dispatcher would lose its other implementations
        return None
    decorators: list[ast.expr] = getattr(source.function_node(function), "decorator_list", [])
    return decorators[-1] if decorators else None
