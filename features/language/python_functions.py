"""The ``@function`` decorator, which turns calls of a Python function into expressions."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable, Mapping, Sequence
from contextlib import chdir
from dataclasses import replace
from datetime import timedelta
from functools import update_wrapper
from pathlib import Path
from typing import Any, overload

from tondo.features.durations import is_duration
from tondo.features.errors import DefinitionError
from tondo.features.language.derivation import error_context
from tondo.features.language.expressions import Call, Operand, reject_incomplete_when, to_expr
from tondo.features.language.python_calls import RecordCall
from tondo.features.language.python_examples import encode_examples
from tondo.features.language.python_signatures import (
    read_parameter,
    read_results,
    resolve_annotation,
)
from tondo.features.user_code.bundles import FILES, Bundle
from tondo.features.user_code.capture import capture
from tondo.features.user_code.capture.resources import check_requirements, collect_files
from tondo.features.user_code.locations import bundle_folder
from tondo.features.user_code.specs import (
    DEFAULT_MEMORY,
    PYTHON_OP,
    DeclaredFunction,
    Files,
    FunctionSpec,
)
from tondo.features.values.checks import require_duration

_MIN_MEMORY = 32_000_000
_SMALL_FILE_BYTES = 16_384


class PythonFunction(DeclaredFunction):
    """A function decorated with ``@function``.

    Called with expressions, it returns an expression. Called with plain values, as in a unit test,
    it runs in this process.
    """

    def __init__(
        self,
        declared: DeclaredFunction,
        spec: FunctionSpec,
        returns: Any,
        examples: Sequence[Mapping[str, Any]],
        scope: Mapping[str, Any],
    ) -> None:
        super().__init__(declared.function, declared.load, declared.files, declared.requirements)
        update_wrapper(self, self.function, updated=())
        self._examples, self._scope = examples, scope
        self._loaded: tuple[dict[str, object], Any] | None = None
        self.__signature__ = _public_signature(declared)
        if returns is None:
            results = read_results(
                resolve_annotation(self.function, "return", scope), spec.is_batch
            )
        else:
            results = read_results(returns, is_batch=False)
        self._spec = replace(spec, results=results)

    def __repr__(self) -> str:
        return f"<function {self._spec.name}{self.__signature__}>"

    def __call__(self, *args: Any, **options: Any) -> Any:
        values = (*args, *options.values())
        for value in values:
            reject_incomplete_when(value)
        if not any(isinstance(value, Operand) for value in values):
            return self.function(*self._load_result(), *args, **options)
        with error_context(f"function {self._spec.name}"):
            try:
                bound = self.__signature__.bind(*args, **options)
            except TypeError as error:
                names = ", ".join(self.__signature__.parameters)
                raise DefinitionError(str(error), f"Call {self._spec.name}({names}).") from None
            bound.apply_defaults()
            return self._build_call(bound.arguments)

    def _build_call(self, arguments: Mapping[str, Any]) -> Call | RecordCall:
        inputs, constants = {}, {}
        for name, value in arguments.items():
            if isinstance(value, Operand):
                inputs[name] = to_expr(value)
            else:
                constants[name] = _check_constant(name, value)
        parameters = tuple(
            read_parameter(
                name, resolve_annotation(self.function, name, self._scope), self._spec.is_batch
            )
            for name in inputs
        )
        spec = replace(
            self._spec,
            digest=self._capture(constants).digest,
            parameters=parameters,
            examples=encode_examples(self._examples, parameters),
        )
        calls = {
            result.name: Call(PYTHON_OP, tuple(inputs.values()), (spec, result.name))
            for result in spec.results
        }
        return calls[""] if "" in calls else RecordCall(spec.name, calls)

    def _capture(self, constants: Mapping[str, Any]) -> Bundle:
        return capture(
            self.function,
            load=self.load,
            files=self.files,
            requirements=self.requirements,
            constants=constants,
        )

    def _load_result(self) -> tuple[Any, ...]:
        """Returns the result of ``load`` for the current files, as leading arguments."""
        if self.load is None:
            return ()
        files = collect_files(self.files, self.function)
        versions = {name: _file_version(file) for name, file in files.items()}
        if self._loaded is None or self._loaded[0] != versions:
            folder = bundle_folder(self._capture({}).digest) / FILES
            arguments = [folder] if inspect.signature(self.load).parameters else []
            with chdir(folder):
                self._loaded = versions, self.load(*arguments)
        return (self._loaded[1],)


def _file_version(file: Path) -> object:
    status = file.stat()
    if status.st_size <= _SMALL_FILE_BYTES:  # it can change within the resolution of timestamps
        return file.read_bytes()
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _check_constant(name: str, value: Any) -> Any:
    if is_duration(value) and not isinstance(value, timedelta):
        raise DefinitionError(
            f"argument {name!r} is a duration, whose unit the function cannot know",
            "Pass a timedelta or a plain number.",
        )
    items = (
        value.values() if isinstance(value, dict) else value if type(value) in (list, tuple) else ()
    )
    if any(isinstance(item, Operand) for item in items):
        raise DefinitionError(
            f"argument {name!r} contains expressions",
            "Pass each as its own argument, or use concat_list(a, b).",
        )
    return value


def _public_signature(declared: DeclaredFunction) -> inspect.Signature:
    """Validates a function's form, and returns its signature without the result of ``load``."""
    target = declared.function
    if inspect.iscoroutinefunction(target) or inspect.isgeneratorfunction(target):
        raise DefinitionError(
            "async functions and generators are not supported", "Use def and return."
        )
    signature = inspect.signature(target)
    parameters = list(signature.parameters.values())
    if any(each.kind in (each.VAR_POSITIONAL, each.VAR_KEYWORD) for each in parameters):
        raise DefinitionError("*args and **kwargs are not supported", "Name each parameter.")
    if declared.load is not None:
        if not callable(declared.load) or len(inspect.signature(declared.load).parameters) > 1:
            raise DefinitionError(
                "load= must be a function that takes the folder of files, or nothing",
                "Pass it without calling it, as in load=load_model.",
            )
        parameters = parameters[1:]
    if not parameters:
        example = "model, text: str" if declared.load else "text: str"
        raise DefinitionError(
            "it has no parameter for an input"
            + (", because the first one receives the result of load" if declared.load else ""),
            f"Add one, as in def {target.__name__}({example}).",
        )
    return signature.replace(parameters=parameters)


@overload
def function(target: Callable[..., Any], /) -> PythonFunction: ...
@overload
def function(
    *,
    requirements: Sequence[str] = ...,
    files: Files = ...,
    load: Callable[..., Any] | None = ...,
    batch: bool = ...,
    batch_size: int | None = ...,
    returns: Any = ...,
    examples: Sequence[Mapping[str, Any]] = ...,
    time_limit: int | timedelta | None = ...,
    load_limit: int | timedelta | None = ...,
    memory: float = ...,
) -> Callable[[Callable[..., Any]], PythonFunction]: ...
def function(
    target: Callable[..., Any] | None = None,
    /,
    *,
    requirements: Sequence[str] = (),
    files: Files = (),
    load: Callable[..., Any] | None = None,
    batch: bool = False,
    batch_size: int | None = None,
    returns: Any = None,
    examples: Sequence[Mapping[str, Any]] = (),
    time_limit: int | timedelta | None = None,
    load_limit: int | timedelta | None = None,
    memory: float = DEFAULT_MEMORY,
) -> PythonFunction | Callable[[Callable[..., Any]], PythonFunction]:
    """Decorates a typed Python function, so that calling it with expressions gives an expression.

    Args:
        requirements: Packages with exact versions, such as ``["h3==4.3.1"]``.
        files: Files and folders that the code reads, relative to the file that defines it. A
            mapping gives them other names.
        load: Runs once per process, optionally with the folder of ``files``. Its result is the
            function's first argument.
        batch: Whether the function takes and returns columns instead of single values.
        batch_size: The maximum number of rows in a batch.
        returns: The type of one row's result, or types by field name, in place of the annotation.
        examples: Arguments by name, one dictionary per row, for ``plan`` to try the function on.
        time_limit: The limit for one call. Defaults to 10 seconds.
        load_limit: The limit for imports and ``load``. Defaults to 2 minutes.
        memory: The limit for the function's process, in bytes.
    """
    scope = dict(sys._getframe(1).f_locals)  # for annotations that name a local class

    def decorate(target: Callable[..., Any]) -> PythonFunction:
        if isinstance(target, PythonFunction) or not inspect.isfunction(inspect.unwrap(target)):
            raise DefinitionError(
                f"function() needs an undecorated Python function, not {target!r}",
                "Put @f.function above a def with type annotations, and pass options by name.",
            )
        context = f"function {target.__name__}"
        spec = FunctionSpec(target.__name__, "", (), (), bool(batch), batch_size)
        if time_limit is not None:
            spec = replace(
                spec, time_limit=int(require_duration(context, "time_limit", time_limit))
            )
        if load_limit is not None:
            spec = replace(
                spec, load_limit=int(require_duration(context, "load_limit", load_limit))
            )
        with error_context(context):
            _check_sizes(spec, memory)
            declared = DeclaredFunction(target, load, files, check_requirements(requirements))
            return PythonFunction(
                declared, replace(spec, memory=int(memory)), returns, examples, scope
            )

    return decorate if target is None else decorate(target)


def _check_sizes(spec: FunctionSpec, memory: Any) -> None:
    if not isinstance(memory, int | float) or not _MIN_MEMORY <= memory < 2**63:
        raise DefinitionError(
            f"memory={memory!r} must be a number of bytes, at least {_MIN_MEMORY:_}",
            "For 4 GB, use memory=4_000_000_000.",
        )
    size = spec.batch_size
    if size is not None and not (spec.is_batch and type(size) is int and size > 0):
        raise DefinitionError(
            "batch_size= must be a positive integer, and needs batch=True",
            "Use batch=True, batch_size=256.",
        )
