"""Executes a project's Python files and reports errors with their source location."""

from __future__ import annotations

import hashlib
import importlib.util
import inspect
import re
import sys
import traceback
from collections.abc import Iterator, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import FrozenInstanceError
from importlib.machinery import SourceFileLoader
from operator import attrgetter
from pathlib import Path
from types import ModuleType
from typing import Any

from tondo.app.errors import DefinitionError, NotFound, TondoError
from tondo.app.projects.apply.service.loading.model_requirements import (
    activate_declared,
    model_requirements,
)
from tondo.app.projects.apply.service.loading.stale_modules import imported_modules
from tondo.features.definitions.creations import Creation, collect_creations
from tondo.features.system.extras import install_hint
from tondo.features.system.project_folders import (
    DEFINITIONS_FILE,
    find_import_roots,
)
from tondo.features.user_code.child.short_names import (
    PACKAGES,
    accept_short_names,
    refuse_short_names,
)
from tondo.features.values.frozen import FrozenMap
from tondo.features.values.naming import did_you_mean

_CALL_ERROR_PATTERN = re.compile(r"([\w.]+)\(\) (?:got|missing|takes) ")


def run_file(
    file: Path, creations: list[Creation] | None = None, *, may_be_stored: bool = False
) -> ModuleType:
    """Executes a file as a module with a unique name, so that projects do not conflict.

    The definitions that it creates are added to ``creations``. With ``may_be_stored``, the file may
    be written for an earlier release.
    """
    if not file.exists():
        raise NotFound(f"file {file} not found")
    if may_be_stored:
        accept_short_names()
    with locate_errors(file), nullcontext() if may_be_stored else refuse_short_names():
        with model_requirements(file):
            module, new_creations = _execute_module(file)
        activate_declared(module)
    if creations is not None:
        creations += new_creations
    return module


def _execute_module(file: Path) -> tuple[ModuleType, list[Creation]]:
    name = f"_tondo_project_{hashlib.sha256(str(file).encode()).hexdigest()[:12]}"
    loader = SourceFileLoader(name, str(file))  # Python's default requires the suffix .py
    spec = importlib.util.spec_from_file_location(name, file, loader=loader)
    assert spec is not None
    module, creations = importlib.util.module_from_spec(spec), list[Creation]()
    with _prepend_import_paths(find_import_roots(file)), collect_creations(creations):
        sys.modules[name] = module
        if file.name == DEFINITIONS_FILE and not (file.with_suffix("") / "__init__.py").exists():
            sys.modules[file.stem] = module  # a module that imports it must not run it again
        loader.exec_module(module)
    return module, creations


@contextmanager
def _prepend_import_paths(folders: Sequence[Path]) -> Iterator[None]:
    """Temporarily prepends folders to ``sys.path``, as Python does when running a script.

    Any imported modules that the folders shadow are restored on exit.
    """
    entries = [str(folder) for folder in dict.fromkeys(folders)]
    paths = (path for folder in folders for path in folder.iterdir())
    modules = {path.stem for path in paths if path.suffix == ".py" or any(path.glob("*.py"))}
    names = modules - sys.stdlib_module_names
    shadowed_modules = {name: sys.modules.pop(name) for name in imported_modules(names)}
    initial_modules, bytecode_flag = set(sys.modules), sys.dont_write_bytecode
    sys.path[:0] = entries
    sys.dont_write_bytecode = True
    try:
        yield
    finally:
        sys.dont_write_bytecode = bytecode_flag
        for entry in entries:
            sys.path.remove(entry)
        for name in sys.modules.keys() - initial_modules:
            if name.partition(".")[0] in names:
                del sys.modules[name]
        sys.modules.update(shadowed_modules)


@contextmanager
def locate_errors(file: Path) -> Iterator[None]:
    """Re-raises errors from project code as DefinitionError, prefixed with the file and line."""
    try:
        yield
    except SyntaxError as error:
        line = (error.text or "").strip()
        location = f"{error.filename}:{error.lineno}" if error.lineno else str(file)
        raise DefinitionError(f"{location}: {error.msg}", line) from error
    except TondoError as error:
        location = _error_location(error, file)
        raise DefinitionError(f"{location}: {error.what}", error.hint) from error
    except (Exception, SystemExit) as error:
        location = _error_location(error, file)
        message = f"{location}: {type(error).__name__}: {error}"
        raise DefinitionError(message, _suggest_fix(error)) from error


def _suggest_fix(error: BaseException) -> str:
    if isinstance(error, SystemExit):
        return 'Guard the call with: if __name__ == "__main__":'
    if isinstance(error, ModuleNotFoundError) and error.name in PACKAGES:
        return f"Tondo's packages have no short names. Write tondo.{error.name} for {error.name}."
    if isinstance(error, TypeError) and "integer-arrays with Timestamp" in str(error):
        return "pandas does not support Tondo durations. Use timedelta(days=30) with a Timestamp."
    if isinstance(error, FrozenInstanceError) or FrozenMap.__name__ in str(error):
        return "Definitions are immutable. Pass the final values to the constructor."
    if isinstance(error, AttributeError) and error.name and error.obj is not None:
        attributes = (name for name in dir(error.obj) if not name.startswith("_"))
        return did_you_mean(error.name, attributes, "names")
    hint = _call_hint(error) if isinstance(error, TypeError) else install_hint(error)
    return hint or "Fix the error on this line and try again."


def _call_hint(error: TypeError) -> str:
    """Returns a hint listing the called function's parameters, or "" for a non-Tondo function."""
    match = _CALL_ERROR_PATTERN.match(str(error))
    if match is None:
        return ""
    name = match[1].removesuffix(".__init__")
    function = _find_public_callable(name)
    if function is None or _is_shadowed(error, name, function):
        return ""
    parameters = inspect.signature(function).parameters.values()
    named_parameters = [
        p for p in parameters if p.name != "self" and p.kind is not p.VAR_POSITIONAL
    ]
    required_names = ", ".join(p.name for p in named_parameters if p.default is p.empty)
    optional_names = ", ".join(p.name for p in named_parameters if p.default is not p.empty)
    parts = [required_names, optional_names and f"optionally {optional_names}"]
    return f"{name}() takes {'; '.join(filter(None, parts))}."


def _find_public_callable(name: str) -> Any:
    """Looks up a function or class in Tondo's public API. Returns None if not found."""
    from tondo import features, training

    for module in (features, training):
        try:
            return attrgetter(name)(module)
        except AttributeError:
            continue
    return None


def _is_shadowed(error: TypeError, name: str, function: Any) -> bool:
    """Checks whether the project redefines ``name`` at the failing call site."""
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        trace = trace.tb_next
    namespace = {} if trace is None else trace.tb_frame.f_globals
    return namespace.get(name, function) is not function


def _error_location(error: BaseException, file: Path) -> str:
    """Returns ``file:line`` for the innermost traceback frame in project code."""
    frames = reversed(traceback.extract_tb(error.__traceback__))
    project = find_import_roots(file)[1]
    project_frames = (
        frame
        for frame in frames
        if (path := Path(frame.filename)).is_relative_to(project)
        and "site-packages" not in path.relative_to(project).parts
    )
    return next((f"{frame.filename}:{frame.lineno}" for frame in project_frames), str(file))
