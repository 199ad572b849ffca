"""Writes a model's custom steps, with the code and the current values that they use."""

from __future__ import annotations

import ast
import inspect
from collections.abc import Callable, Mapping
from pathlib import Path, PurePath
from typing import Any, NamedTuple

from tondo.features.durations import Duration
from tondo.features.errors import DefinitionError
from tondo.features.user_code.bundles import MAX_CODE_BYTES
from tondo.features.user_code.capture.module_writer import ModuleWriter
from tondo.features.user_code.capture.values import LOAD_HINT
from tondo.training.canvas import STEPS
from tondo.training.writing.modules import Module, names_in

STEPS_MODULE, _CLASSES_MODULE = "custom_steps", "custom_classes"
_VALUE_HINT = (
    "Create the value inside the step, or read it from a file there. The training rows are in the "
    "step's argument: dataset.frame('train')."
)


class StepCode(NamedTuple):
    """The files for a model's folder, and each step's name in ``STEPS_MODULE``."""

    files: dict[str, bytes]
    names: dict[str, str]


def write_steps(steps: Mapping[str, Callable[..., Any]]) -> StepCode:
    """Captures functions by field or ``NAME_metric``. Raises DefinitionError without source."""
    writer, names, text = _StepWriter(allows_tondo=True), {}, ""
    for step, function in steps.items():
        try:
            names[step] = writer.reference(function, step)
            text = writer.finish()
            if len(text) > MAX_CODE_BYTES:
                limit = f"{MAX_CODE_BYTES / 1e6:g} MB"
                raise DefinitionError(f"its code and constants exceed {limit}", LOAD_HINT)
        except DefinitionError as error:
            hint = _VALUE_HINT if "files=" in error.hint else error.hint  # steps lack that option
            subject = f"step {step}" if step in STEPS else step
            if step.endswith("_metric"):
                subject = f"metric {step.removesuffix('_metric')}"
            raise DefinitionError(f"{subject}: {error.what}", hint) from None
    future, *body = (new for each in ast.parse(text).body for new in _lambda_as_def(each))
    files = {name: code.encode() for name, code in writer.imports.project_modules.items()}
    if "custom_model" in text and (classes := _class_statements(body)):
        # The model's process imports its class, and may lack Tondo and the trainer's libraries.
        module = Module("The model's classes.", [future, *classes])
        files[f"{_CLASSES_MODULE}.py"] = module.content()
        body = _import_instead(body, classes, {*names.values()})
    files[f"{STEPS_MODULE}.py"] = Module("The model's custom steps.", [future, *body]).content()
    return StepCode(files, names)


class _StepWriter(ModuleWriter):
    """Also writes paths, durations and estimators, which a training run can use."""

    def _define_instance(self, name: str, value: Any) -> None:
        write = self._values.write
        if isinstance(value, PurePath):
            self._assign(name, f"{write(Path)}({str(value)!r})")
        elif isinstance(value, Duration):
            self._assign(name, f"{write(Duration)}({int(value)})")
        elif all(hasattr(type(value), method) for method in ("get_params", "set_params")):
            self._assign(name, self._write_estimator(self._current_name or name, value))
        else:
            super()._define_instance(name, value)

    def _write_estimator(self, name: str, estimator: Any) -> str:
        kind, write = type(estimator), self._values.write
        parameters = estimator.get_params(deep=False)
        state = vars(estimator).keys() - vars(kind(**parameters)).keys()
        if state - {"_sklearn_output_config", *parameters}:
            raise DefinitionError(
                f"its code uses {name}, which is already fitted or has other state",
                f"Create it inside the step, or reset it: {name} = sklearn.base.clone({name}).",
            )
        defaults = {key: each.default for key, each in inspect.signature(kind).parameters.items()}
        options = (
            f"{key}={write(value)}"
            for key, value in parameters.items()
            if key not in defaults or not _is_default(value, defaults[key])
        )
        text = f"{write(kind)}({', '.join(options)})"
        if output := vars(estimator).get("_sklearn_output_config"):
            text += f".set_output(transform={output['transform']!r})"
        return text


def _is_default(value: Any, default: Any) -> bool:
    return type(value) is type(default) and repr(value) == repr(default)


def _lambda_as_def(statement: ast.stmt) -> list[ast.stmt]:
    """The step cache can follow a named function, but for a lambda it must assume the worst."""
    match statement:
        case ast.Assign([ast.Name(name)], ast.Lambda(args, body)):
            return ast.parse(f"def {name}({ast.unparse(args)}): return {ast.unparse(body)}").body
        case ast.Assign([ast.Attribute(_, "__name__")], ast.Constant("<lambda>")):
            return []
    return [statement]


def _subject(node: ast.AST) -> str:
    """Returns the variable that a statement of a capture defines or changes."""
    match node:
        case ast.Import([alias]) | ast.ImportFrom(_, [alias]):
            return alias.asname or alias.name
        case (
            ast.Name(name) | ast.FunctionDef(name) | ast.AsyncFunctionDef(name) | ast.ClassDef(name)
        ):
            return name
        case ast.Call(ast.Attribute(_, "__setattr__"), [target, *_]):
            return _subject(target)
    return _subject(next(ast.iter_child_nodes(node)))


def _is_needed(statement: ast.stmt, names: set[str]) -> bool:
    is_submodule = (
        isinstance(statement, ast.Import) and statement.names[0].name.split(".")[0] in names
    )
    return is_submodule or _subject(statement) in names


def _class_statements(body: list[ast.stmt]) -> list[ast.stmt]:
    """Returns the classes and all that they use, or nothing if they cannot be moved."""
    if any(isinstance(node, ast.Global) for each in body for node in ast.walk(each)):
        return []
    names = {each.name for each in body if isinstance(each, ast.ClassDef)}
    while True:
        statements = [each for each in body if _is_needed(each, names)]
        if names_in(*statements) <= names:
            return statements
        names |= names_in(*statements)


def _import_instead(body: list[ast.stmt], moved: list[ast.stmt], steps: set[str]) -> list[ast.stmt]:
    imports = [each for each in body if isinstance(each, ast.Import | ast.ImportFrom)]
    rest = [each for each in body if each not in moved]
    used = names_in(*rest) | steps
    moved_names = sorted({_subject(each) for each in moved if each not in imports} & used)
    return [
        *(each for each in imports if each in moved and _is_needed(each, used)),
        *(ast.ImportFrom(_CLASSES_MODULE, [ast.alias(name)], 0) for name in moved_names),
        *rest,
    ]
