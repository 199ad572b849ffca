"""Loads a function and answers requests until the socket closes."""

from __future__ import annotations

import io
import mmap
import os
import sys
import time
from contextlib import suppress
from functools import partial, reduce
from typing import Any

from .invoker import Invoker, describe_error
from .memory import MemoryGuard, reset_limits
from .protocol import OUT_OF_MEMORY_STATUS, PROGRESS_BYTES, SIZES, pack, unpack
from .short_names import accept_short_names

_OUTPUT_BYTES_PER_MINUTE = 32_768


class _LimitedOutput(io.FileIO):
    """Standard error with a rate limit, so that a print for every row cannot flood the log."""

    _budget, _renews_at = 0, 0.0

    def write(self, data: Any) -> int:
        if (now := time.monotonic()) >= self._renews_at:
            self._budget, self._renews_at = _OUTPUT_BYTES_PER_MINUTE, now + 60
        if self._budget > 0:
            with suppress(OSError):  # a closed log must not change the function's result
                super().write(data[: self._budget])
                self._budget -= len(data)
                if self._budget <= 0:
                    super().write(b"\n[the function's output is dropped for up to a minute]\n")
        return len(data)


def main() -> None:
    """Serves the socket whose descriptor is in ``argv[1]``."""
    descriptor = int(sys.argv[1])
    del sys.argv[1:]
    os.set_inheritable(descriptor, False)
    reset_limits()
    try:
        with open(descriptor, "rb") as reader, open(descriptor, "wb", closefd=False) as writer:
            _serve(reader, writer)
    except MemoryError:
        os._exit(OUT_OF_MEMORY_STATUS)
    except EOFError, ConnectionError:
        pass
    os._exit(0)  # without waiting for the function's threads


def _serve(reader: Any, writer: Any) -> None:
    pid = os.getpid()
    observer: Any = None

    def send(reply: dict[str, Any], buffers: Any = ()) -> None:
        if os.getpid() != pid:  # the function forked, and both copies returned
            os._exit(0)
        if observer is not None:
            reply["observations"] = observer.report()
        writer.writelines(pack(reply, buffers))
        writer.flush()

    setup, _ = _receive(reader)
    progress = memoryview(mmap.mmap(setup["progress"], PROGRESS_BYTES)).cast("q")
    _redirect_output(is_silent=setup["trial"] is not None)
    if setup["trial"] is not None:
        from .observer import Observer

        observer = Observer(setup["code"], setup["trial"]["clock_shift_s"])
    try:
        invoker = Invoker(_load_function(setup), setup, progress)
    except BaseException as error:
        send({"error": describe_error(error, setup["code"])})
        raise EOFError from None
    memory = MemoryGuard(setup["memory"])
    memory.needs_restart()
    send({})
    while True:
        reply, buffers = invoker.answer(*_receive(reader))
        if memory.needs_restart():
            reply["needs_restart"] = True
        send(reply, buffers)
        del reply, buffers


def _receive(reader: Any) -> tuple[dict[str, Any], list[memoryview]]:
    start = reader.read(SIZES.size)
    if len(start) < SIZES.size:
        raise EOFError
    message = bytearray(SIZES.size + sum(SIZES.unpack(start)))
    message[: SIZES.size] = start
    if reader.readinto(memoryview(message)[SIZES.size :]) < len(message) - SIZES.size:
        raise EOFError
    return unpack(message)


def _redirect_output(is_silent: bool) -> None:
    """Keeps prints out of the parent's standard output, which may be a table or JSON."""
    if is_silent:
        os.dup2(os.open(os.devnull, os.O_WRONLY), 2)
    os.dup2(2, 1)
    sys.stdout = sys.stderr = io.TextIOWrapper(
        _LimitedOutput(2, "w", closefd=False), "utf-8", "backslashreplace", line_buffering=True
    )


def _load_function(setup: dict[str, Any]) -> Any:
    sys.path.insert(0, setup["code"])
    accept_short_names()
    function = _import_object(setup["entry"])
    if setup["load"] is None:
        return function
    return partial(function, call_load(_import_object(setup["load"]), setup["files"]))


def call_load(load: Any, folder: str) -> Any:
    """Calls a function's ``load``, with the folder of its files if it takes one."""
    import inspect
    from pathlib import Path

    takes_folder = any(
        parameter.default is parameter.empty and parameter.kind < parameter.VAR_POSITIONAL
        for parameter in inspect.signature(load).parameters.values()
    )
    return load(Path(folder)) if takes_folder else load()


def _import_object(reference: str) -> Any:
    module, _, name = reference.partition(":")
    __import__(module)
    return reduce(getattr, name.split("."), sys.modules[module])
