"""Compares a captured function with its original, which runs in a fork of the user's process."""

from __future__ import annotations

import faulthandler
import gc
import inspect
import math
import os
import signal
import sys
import tempfile
import time
import warnings
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import pyarrow as pa

from tondo.features.findings import Finding
from tondo.features.user_code.bundles import FILES
from tondo.features.user_code.calls import as_arguments
from tondo.features.user_code.capture.originals import Original
from tondo.features.user_code.capture.resources import installed_pin, package_name
from tondo.features.user_code.child.invoker import Invoker
from tondo.features.user_code.child.main import call_load
from tondo.features.user_code.child.protocol import pack, unpack
from tondo.features.user_code.failures import FunctionUnavailable, RowFailure
from tondo.features.user_code.findings import (
    differ_clearly,
    finding,
    format_call,
    format_difference,
)
from tondo.features.user_code.locations import bundle_folder
from tondo.features.user_code.messages import RowResult, decode_rows, encode_rows, to_rows
from tondo.features.user_code.process import (
    CallInterrupted,
    FunctionProcess,
    TrialConditions,
    invoker_setup,
)
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.user_code.varied_rows import varied_rows
from tondo.features.values.dtypes import DType

_MIN_ROWS, _MAX_ROWS, _PASS_S = 16, 200, 0.3
_GRACE_S = 5.0
"""How much longer than the captured function the original may take. A fork can deadlock."""
_SETUP_ERRORS = ("RuntimeError", "OSError")
"""Exceptions which suggest that the original cannot run in a fork of this process."""


def compare_with_original(
    original: Original, spec: FunctionSpec, dtypes: Sequence[DType], arrays: Sequence[pa.Array]
) -> Finding | None:
    """Describes a row with different results. Returns None also if either version cannot run."""
    arguments, start_time = as_arguments(arrays, dtypes), time.monotonic()
    positions = varied_rows(arguments, _MAX_ROWS)
    rows = to_rows([array.take(positions) for array in arguments])
    try:
        captured = list(_call_captured(spec, dtypes, rows))
    except CallInterrupted, FunctionUnavailable:
        return None
    requests = [encode_rows(spec, dtypes, [row]) for row in rows[: len(captured)]]
    replies = _run_in_fork(
        _call_original(original, spec, dtypes, bundle_folder(spec.digest) / FILES, requests),
        time.monotonic() - start_time + _GRACE_S,
    )
    direct = [decode_rows(spec, reply).results[0] for reply in replies]
    if all(isinstance(result, RowFailure) for result in direct):
        return None
    for row, first, second in zip(rows, direct, captured, strict=False):
        if isinstance(first, RowFailure) and (
            first.kind == "unavailable" or any(name in first.message for name in _SETUP_ERRORS)
        ):
            continue
        if differ_clearly(first, second):
            subscript, left, right = format_difference(spec, first, second)
            return finding(
                "direct_call",
                f"function {spec.name} depends on something that is not stored with it: "
                f"{format_call(spec, dtypes, row)}{subscript} gave {left} when called directly, "
                f"but {right} in its process",
            )
    return None


def _call_captured(
    spec: FunctionSpec, dtypes: Sequence[DType], rows: Sequence[Sequence[Any]]
) -> Iterator[RowResult]:
    process = FunctionProcess(spec, dtypes, TrialConditions())
    start_time = time.monotonic()
    try:
        for count, row in enumerate(rows, 1):
            yield from process.call_rows([row])
            limit_s = _PASS_S if count >= _MIN_ROWS else _GRACE_S
            if process.needs_restart or time.monotonic() - start_time > limit_s:
                return
    finally:
        process.end()


def _call_original(
    original: Original,
    spec: FunctionSpec,
    dtypes: Sequence[DType],
    folder: Path,
    requests: Sequence[bytes],
) -> Iterator[bytes]:
    """Yields a reply to each request. It changes the process, so iterate only in a fork."""
    sys.path[:], sys.dont_write_bytecode = original.import_path, True
    sys.modules.update(original.modules)
    bundle = original.capture_again()
    if bundle.digest != spec.digest:  # its variables were reassigned later, as in a loop
        return
    for pin in bundle.manifest["requirements"]:
        if installed_pin(package_name(pin)).partition("==")[2] != pin.partition("==")[2]:
            return
    os.environ.update(TZ="UTC", CUDA_VISIBLE_DEVICES="")  # as documented for all functions
    time.tzset()
    os.chdir(folder)
    setup = {**invoker_setup(spec, dtypes), "code": str(folder)}
    invoker = Invoker(_bind(original, folder), setup, [0, 0])
    for request in requests:
        yield b"".join(pack(*invoker.answer(*unpack(request))))


def _bind(original: Original, folder: Path) -> Callable[..., Any]:
    signature = inspect.signature(original.function)
    names = [name for name in signature.parameters if name not in original.constants]
    loaded = [call_load(original.load, str(folder))] if original.load else []

    def call(*values: Any) -> Any:
        bound = signature.bind_partial()
        bound.arguments.update(zip(names, [*loaded, *values], strict=True), **original.constants)
        return original.function(*bound.args, **bound.kwargs)

    return call


def _run_in_fork(replies: Iterator[bytes], limit_s: float) -> list[bytes]:
    """Returns the replies that a silent copy of this process produces within the limit."""
    with tempfile.TemporaryFile(buffering=0) as output, warnings.catch_warnings():
        warnings.simplefilter("ignore")  # about forking with threads, and pytest's -W error
        try:
            pid = os.fork()
        except OSError:
            return []
        if pid == 0:
            try:
                _detach(limit_s)
                for reply in replies:
                    output.write(reply.hex().encode() + b"\n")
            finally:
                os._exit(0)
        _wait(pid, time.monotonic() + limit_s)
        output.seek(0)
        return [bytes.fromhex(line) for line in output.read().decode().split("\n")[:-1]]


def _detach(limit_s: float) -> None:
    gc.freeze()  # finalizers must not close the parent's connections or delete its files
    faulthandler.disable()
    signal.signal(signal.SIGALRM, signal.SIG_DFL)
    signal.alarm(math.ceil(limit_s))  # in case the parent is killed
    null = os.open(os.devnull, os.O_RDWR)
    for descriptor in range(3):
        os.dup2(null, descriptor)
    sys.stdout = sys.stderr = os.fdopen(null, "w")


def _wait(pid: int, deadline: float) -> None:
    has_exited = False
    try:
        while not (has_exited := bool(os.waitpid(pid, os.WNOHANG)[0])):
            if time.monotonic() > deadline:
                break
            time.sleep(0.005)
    except ChildProcessError:  # the program ignores SIGCHLD
        has_exited = True
    finally:
        if not has_exited:
            with suppress(OSError):
                os.kill(pid, signal.SIGKILL)
                os.waitpid(pid, 0)
