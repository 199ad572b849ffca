"""Converts unhandled library exceptions into Tondo errors at the public API boundary.

Expected failures raise specific errors where they occur. This module handles the rest: operating
system errors, missing packages and bugs.
"""

from __future__ import annotations

import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache, wraps
from pathlib import PurePath
from types import FrameType
from typing import Any, cast

from tondo.features.errors import TondoError
from tondo.features.system.extras import install_hint
from tondo.features.system.wrong_arguments import diagnose_wrong_argument

_LIBRARY_FOLDERS = frozenset({"site-packages", "dist-packages"})
_OS_HINTS: tuple[tuple[Any, str], ...] = (
    (FileNotFoundError, "Check the path. If a folder is missing, create it first."),
    (IsADirectoryError, "Pass a file, not a folder."),
    (NotADirectoryError, "Check the path: one of its components is a file, not a folder."),
    (PermissionError, "Choose another path, or change its permissions."),
    (ConnectionError | TimeoutError, "Check that the server is running, and try again."),
    (OSError, "Check the path, its permissions and the free disk space."),
)
_EXCEPTION_ATTRIBUTES: dict[type[Exception], tuple[str, ...]] = {
    OSError: ("errno", "strerror", "filename", "filename2"),
    ImportError: ("msg", "name", "path"),
    UnicodeError: ("encoding", "object", "start", "end", "reason"),
}
"""The attributes of built-in exceptions that are not in their ``__dict__``."""


class WrappedError(TondoError):
    """Wraps a library or operating system exception, available as ``__cause__``.

    The wrapper also subclasses the original exception's class, so ``except ValueError`` and
    ``except FileNotFoundError`` still work.
    """

    def __init__(self, what: str, hint: str = "") -> None:
        # The other base class may need different arguments, so its constructor is not called.
        self.what, self.hint, self.args = what, hint, (what, hint)

    def __reduce__(self) -> tuple[Any, ...]:
        wrapper_class, *other_bases = type(self).__bases__
        if not other_bases:
            return type(self), (self.what, self.hint)
        return _create_wrapper, (wrapper_class, other_bases[0], self.what, self.hint)


class Unexpected(WrappedError):
    """An unhandled exception, which probably indicates a bug in Tondo."""


def wrap_error(error: Exception, explanation: tuple[str, str] | None = None) -> TondoError:
    """Wraps an exception in a TondoError, preserving its class, attributes and traceback.

    ``explanation`` is a (message, hint) pair that replaces the generic "unexpected error".
    """
    if isinstance(error, TondoError):
        return error
    kind: type[WrappedError] = WrappedError
    if isinstance(error, OSError):
        prefix = f"{error.filename}: " if error.filename else ""
        message = f"{prefix}{error.strerror or error}"
        message = message or summarize_exception(error)
        hint = next(hint for base, hint in _OS_HINTS if isinstance(error, base))
    elif isinstance(error, MemoryError):
        message = f"not enough memory: {error}".removesuffix(": ")
        hint = "Process fewer rows at a time, or use a machine with more memory."
    elif isinstance(error, OverflowError) and "date value out of range" in str(error):
        message = "a timestamp is outside the years 1 to 9999"
        hint = "Check for numeric timestamps in the wrong unit, or durations added to 9999-12-31."
    elif hint := install_hint(error):
        message = str(error).strip().splitlines()[-1]
    elif explanation:
        message, hint = explanation
    else:
        kind, message = Unexpected, f"unexpected error: {summarize_exception(error)}"
        hint = "This is probably a bug in Tondo. Please report it with the traceback."
    result = _create_wrapper(kind, type(error), message, hint)
    result.__dict__.update({**error.__dict__, "what": message, "hint": hint})
    for name in (
        n for base, names in _EXCEPTION_ATTRIBUTES.items() if isinstance(error, base) for n in names
    ):
        if (value := getattr(error, name, None)) is not None:
            setattr(result, name, value)
    result.args, result.__cause__ = error.args, error
    return result


def _create_wrapper(
    wrapper_class: type[WrappedError], original_class: type, message: str, hint: str
) -> WrappedError:
    for base in original_class.__mro__:
        # Some classes that are written in C or Rust allow no subclasses: take the nearest base.
        with suppress(Exception):
            if issubclass(base, Exception) and not issubclass(wrapper_class, base):
                return _combined_class(cast(Any, wrapper_class), cast(Any, base))(message, hint)
    return wrapper_class(message, hint)


@cache
def _combined_class(
    wrapper_class: type[WrappedError], original_class: type[Exception]
) -> type[WrappedError]:
    name = f"{wrapper_class.__name__.removesuffix('Error')}{original_class.__name__}"
    return type(name, (wrapper_class, original_class), {"__module__": __name__})


def summarize_exception(error: BaseException) -> str:
    """Formats an exception as ``Type: message``, stripping any embedded stack trace."""
    if type(error).__name__.startswith("RayTaskError"):  # its text starts with the traceback
        error = getattr(error, "cause", None) or error
    message = str(error).strip().partition("\nStack trace:")[0].strip()
    return f"{type(error).__name__}: {message}" if message else type(error).__name__


def is_from_user_code(error: BaseException) -> bool:
    """Whether an exception's traceback includes user code, such as a row generator."""
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    return any(map(_is_user_code, frames[1:]))  # skip the frame that caught the error


def _is_user_code(frame: FrameType) -> bool:
    package = str(frame.f_globals.get("__name__", "")).partition(".")[0]
    file = frame.f_globals.get("__file__")
    if file is None:
        return package == "__main__"  # a notebook; otherwise generated code
    is_installed = not _LIBRARY_FOLDERS.isdisjoint(PurePath(file).parts)
    return not (is_installed or package == "tondo" or package in sys.stdlib_module_names)


def boundary[**Arguments, Value](
    function: Callable[Arguments, Value],
) -> Callable[Arguments, Value]:
    """Decorator that converts exceptions from a function or its iterator to TondoErrors.

    Exceptions from user code and signature mismatches propagate unchanged.
    """

    @wraps(function)
    def wrapper(*args: Arguments.args, **kwargs: Arguments.kwargs) -> Value:
        try:
            result = function(*args, **kwargs)
        except Exception as error:
            if _should_propagate(error):
                raise
            raise wrap_error(error, diagnose_wrong_argument(function, args, kwargs)) from error
        if type(result) is not dict and isinstance(result, Iterator):  # checking an ABC is slow
            return cast(Value, _wrap_iterator(result))
        return result

    return wrapper


def _wrap_iterator[Value](items: Iterator[Value]) -> Iterator[Value]:
    try:
        yield from items
    except Exception as error:
        if _should_propagate(error):
            raise
        raise wrap_error(error) from error


def _should_propagate(error: Exception) -> bool:
    is_wrong_call = error.__traceback__ is not None and error.__traceback__.tb_next is None
    return isinstance(error, TondoError | Warning) or is_wrong_call or is_from_user_code(error)
