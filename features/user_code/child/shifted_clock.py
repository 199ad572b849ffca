"""Moves the wall clock of a trial process. Clocks that only measure durations are unchanged."""

from __future__ import annotations

import ast
import builtins
import ctypes
import gc
import time
from collections.abc import Callable
from datetime import UTC, date, datetime
from importlib.machinery import SourceFileLoader
from typing import Any

_NUMPY_HOOK = "__shift_numpy_time__"


def shift_clock(shift_s: int, code_folder: str, on_read: Callable[[], None]) -> None:
    """Replaces the ways of reading the time. Each of them then also calls ``on_read``."""
    real = dict(vars(time))

    def now_ns() -> int:
        on_read()
        return int(real["time_ns"]() + shift_s * 10**9)

    def now() -> float:
        return now_ns() / 1e9

    def defaulting_to_now(name: str) -> Callable[..., Any]:
        return lambda seconds=None: real[name](now() if seconds is None else seconds)

    def for_wall_clock(name: str, read: Callable[[], Any]) -> Callable[..., Any]:
        return lambda clock: read() if clock == time.CLOCK_REALTIME else real[name](clock)

    replacements: dict[str, Callable[..., Any]] = {
        "time": now,
        "time_ns": now_ns,
        "clock_gettime": for_wall_clock("clock_gettime", now),
        "clock_gettime_ns": for_wall_clock("clock_gettime_ns", now_ns),
        "asctime": lambda moment=None: real["asctime"](moment or time.localtime()),
        "strftime": lambda text, moment=None: real["strftime"](text, moment or time.localtime()),
        **{name: defaulting_to_now(name) for name in ("ctime", "gmtime", "localtime")},
    }
    for name, replacement in replacements.items():
        # Like built-ins, these must not become methods when a class such as Formatter keeps one.
        setattr(time, name, staticmethod(replacement))
    _set_class_method(date, "today", lambda cls: cls.fromtimestamp(now()))
    _set_class_method(datetime, "now", lambda cls, tz=None: cls.fromtimestamp(now(), tz))
    _set_class_method(datetime, "utcnow", lambda cls: cls.now(UTC).replace(tzinfo=None))
    _intercept_numpy(code_folder)


def _set_class_method(kind: type, name: str, function: Callable[..., Any]) -> None:
    """Modifies a built-in class. Compiled libraries such as pandas would not see a subclass."""
    gc.get_referents(vars(kind))[0][name] = classmethod(function)
    ctypes.pythonapi.PyType_Modified(ctypes.py_object(kind))


def _intercept_numpy(code_folder: str) -> None:
    """Rewrites ``datetime64("now")`` in the bundle's code, because NumPy reads the clock in C."""
    get_original_code = SourceFileLoader.get_code

    def get_code(loader: SourceFileLoader, name: str) -> Any:
        if not loader.path.startswith(code_folder):
            return get_original_code(loader, name)
        tree = ast.parse(loader.get_data(loader.path))
        for node in list(ast.walk(tree)):
            if isinstance(node, ast.Call) and node.args and _parses_numpy_time(node):
                node.args[0] = ast.Call(ast.Name(_NUMPY_HOOK, ast.Load()), [node.args[0]], [])
        return compile(ast.fix_missing_locations(tree), loader.path, "exec", dont_inherit=True)

    setattr(builtins, _NUMPY_HOOK, _resolve_numpy_time)
    SourceFileLoader.get_code = get_code  # type: ignore[method-assign, assignment]


def _parses_numpy_time(call: ast.Call) -> bool:
    name = getattr(call.func, "attr", None) or getattr(call.func, "id", "")
    if name in ("array", "asarray"):
        options = " ".join(map(ast.unparse, [*call.args[1:], *call.keywords]))
        name = "datetime64" if "datetime64" in options or "M8" in options else name
    return name == "datetime64" and not isinstance(call.args[0], ast.Starred)


def _resolve_numpy_time(value: Any) -> Any:
    if type(value) is list:
        return list(map(_resolve_numpy_time, value))
    if not isinstance(value, str) or value.lower() not in ("now", "today"):
        return value
    is_date = value.lower() == "today"
    return time.strftime("%Y-%m-%d" if is_date else "%Y-%m-%dT%H:%M:%S", time.gmtime())
