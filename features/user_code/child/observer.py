"""Notices when a function on trial uses the clock, files, the network or other outside state.

This finds mistakes and is no sandbox: compiled libraries bypass Python's audit hooks.
"""

from __future__ import annotations

import gc
import os
import sys
from pathlib import Path
from typing import Any

from .shifted_clock import shift_clock
from .values import normalizations

_SYSTEM_FOLDERS = ("/dev", "/proc", "/sys", "/usr/lib", "/usr/share/zoneinfo")
_IGNORED_CALLERS = ("<frozen importlib", os.path.join(os.path.dirname(os.__file__), "logging", ""))
_MAX_EXAMPLES = 5
_KINDS = ("files", "hosts", "programs", "missing_files", "variables")
_WRAPPER_MODULES = (__package__, "os", "collections", "pathlib", "configparser", "codecs", "gzip")
"""Modules that look up a file or a variable only because their caller asks for it."""


class Observer:
    """Watches this process from its creation on."""

    def __init__(self, code_folder: str, clock_shift_s: int) -> None:
        self._code_folder, self._read_clock = code_folder, False
        self._examples: dict[str, dict[str, None]] = {kind: {} for kind in _KINDS}
        self._created_files: set[str] = set()
        self._pickled_modules: set[str] = set()
        libraries = [
            *os.environ.get("PYTHONPATH", "").split(os.pathsep),
            os.path.dirname(os.__file__),
        ]
        libraries += [path for path in sys.path if path.endswith("-packages")]
        folders = (*map(os.path.dirname, (code_folder, __file__)), *libraries, *_SYSTEM_FOLDERS)
        self._known_folders = tuple(os.path.join(folder, "") for folder in folders if folder)
        shift_clock(clock_shift_s, code_folder, self._on_clock_read)
        self._watch_variables()
        for name in ("exists", "isfile", "isdir"):
            self._watch_file_test(os.path, name)
        for name in ("exists", "is_file", "is_dir"):
            self._watch_file_test(Path, name)
        sys.addaudithook(self._on_event)

    def report(self) -> dict[str, Any]:
        """Returns the observations so far, and frees garbage, which would look like a leak."""
        if not gc.get_freeze_count():
            gc.freeze()  # the loaded libraries would make every collection slow
        gc.collect()
        examples = {kind: list(names)[:_MAX_EXAMPLES] for kind, names in self._examples.items()}
        return {
            "read_clock": self._read_clock,
            "pickled_modules": sorted(self._pickled_modules),
            "normalizations": sorted(normalizations),
            **examples,
        }

    def _watch_variables(self) -> None:
        environment_type: Any = type(os.environ)
        read = environment_type.__getitem__

        def read_and_record(environment: Any, name: Any) -> Any:
            try:
                return read(environment, name)
            except KeyError:
                if sys._getframe(1).f_code.co_name not in ("setdefault", "pop"):
                    self._record_missing("variables", os.fsdecode(name))
                raise

        environment_type.__getitem__ = read_and_record

    def _watch_file_test(self, owner: Any, name: str) -> None:
        test = getattr(owner, name)

        def test_and_record(path: Any, **options: Any) -> Any:
            result = test(path, **options)
            if not (result or isinstance(path, int) or os.path.lexists(path)):
                self._record_missing("missing_files", os.fsdecode(path))
            return result

        setattr(owner, name, test_and_record)

    def _record_missing(self, kind: str, name: str) -> None:
        """Ignores libraries, which look for many optional files and variables."""
        frame: Any = sys._getframe()
        while frame and frame.f_globals.get("__name__", "").partition(".")[0] in _WRAPPER_MODULES:
            frame = frame.f_back
        if frame and frame.f_code.co_filename.startswith(self._code_folder):
            self._examples[kind][name.removeprefix(self._code_folder + os.sep)] = None

    def _on_clock_read(self) -> None:
        self._read_clock = self._read_clock or self._is_caused_by_function()

    def _on_event(self, event: str, args: tuple[Any, ...]) -> None:
        if event == "open" and not isinstance(args[0], int):
            self._on_open(os.fsdecode(args[0]), args[2])
        elif event == "pickle.find_class" and self._is_caused_by_function():
            self._pickled_modules.add(args[0])
        elif event == "sqlite3.connect" and args[0] not in ("", ":memory:"):
            self._on_open(os.fsdecode(args[0]), os.O_RDONLY)
        elif event in ("socket.connect", "socket.sendto"):
            self._record("hosts", args[1][0] if isinstance(args[1], tuple) else args[1])
        elif event in ("socket.getaddrinfo", "socket.gethostbyname"):
            self._record("hosts", args[0])
        elif event in ("subprocess.Popen", "os.system"):
            self._record("programs", os.fsdecode(args[0]))

    def _on_open(self, name: str, flags: int) -> None:
        path = os.path.abspath(name)
        if flags & (os.O_TRUNC | os.O_EXCL):
            self._created_files.add(path)
        if not (flags & os.O_CREAT or os.path.lexists(path)):
            self._record_missing("missing_files", name)
        is_known = path in self._created_files or path.startswith(self._known_folders)
        if not (is_known or flags & os.O_WRONLY) and os.path.isfile(path):
            self._record("files", path)

    def _record(self, kind: str, name: Any) -> None:
        if self._is_caused_by_function():
            self._examples[kind][str(name)] = None

    def _is_caused_by_function(self) -> bool:
        """Returns False for logging, and for whatever a library does while it is imported."""
        frame: Any = sys._getframe()
        while frame and not frame.f_code.co_filename.startswith(self._code_folder):
            if frame.f_code.co_filename.startswith(_IGNORED_CALLERS):
                return False
            frame = frame.f_back
        return True
