"""Starts the process of a Python function, and sends it rows."""

from __future__ import annotations

import mmap
import os
import struct
import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import orjson
import pyarrow as pa

from tondo.features.durations import SECOND
from tondo.features.errors import TondoError
from tondo.features.system.child_process import child_environment
from tondo.features.system.operating_system import anonymous_file, cpu_delay_s
from tondo.features.system.requirements import install_requirements
from tondo.features.system.supervised_process import (
    MemoryExceeded,
    ProcessEnded,
    ProcessTimedOut,
    SupervisedProcess,
)
from tondo.features.user_code import locations, messages
from tondo.features.user_code.bundles import CODE, FILES, MANIFEST
from tondo.features.user_code.child.protocol import (
    NO_CALL,
    OUT_OF_MEMORY_STATUS,
    PROGRESS_BYTES,
    pack,
    unpack,
)
from tondo.features.user_code.failures import FailureKind, FunctionUnavailable, RowFailure
from tondo.features.user_code.messages import ColumnResults, RowResult
from tondo.features.user_code.specs import FunctionSpec
from tondo.features.values.dtypes import DType

_PROGRAM = (
    "import sys; package = sys.modules['tondo_function'] = type(sys)('tondo_function'); "
    f"package.__path__ = [{str(Path(__file__).with_name('child'))!r}]; "
    "from tondo_function.main import main; main()"
)
_THREAD_VARIABLES = (
    *("MKL_NUM_THREADS", "NUMBA_NUM_THREADS", "NUMEXPR_NUM_THREADS"),
    *("POLARS_MAX_THREADS", "RAYON_NUM_THREADS", "VECLIB_MAXIMUM_THREADS"),
)
_FIXED_ENVIRONMENT = {
    **dict.fromkeys(_THREAD_VARIABLES, "1"),
    "ARROW_DEFAULT_MEMORY_POOL": "system",  # the others reserve gigabytes, which count as used
    "CUDA_VISIBLE_DEVICES": "",
    "LANG": "C.UTF-8",
    "LC_ALL": "C.UTF-8",
    "PYTHONTZPATH": "",  # zones come from the tzdata package, as in expressions
    "PYTHONUTF8": "1",
    "TOKENIZERS_PARALLELISM": "false",
}
"""Settings that could otherwise make results differ between machines."""
_PROGRESS = struct.Struct("qq")
_TRANSFER_LIMIT_S = 30.0
"""The time for converting arguments and results, which does not count against the function."""


@dataclass(frozen=True, slots=True)
class TrialConditions:
    """The surroundings of a process that is being tested. The defaults are those of production."""

    clock_shift_s: int = 0
    hash_seed: int = 0
    time_zone: str = "UTC"


@dataclass(frozen=True, slots=True)
class Observations:
    """The outside state that a function or its ``load`` has used, as far as Python can see.

    Attributes:
        files: Paths that it read outside its bundle and the Python installation.
        hosts: Network hosts that it looked up or connected to.
        programs: Programs that it started.
        missing_files: Paths that it looked for, but that do not exist.
        variables: Environment variables that it read, but that are not set.
        pickled_modules: The modules that its pickles refer to.
        normalizations: How its results were changed: "result_zone" or "key_order".
    """

    read_clock: bool = False
    files: Sequence[str] = ()
    hosts: Sequence[str] = ()
    programs: Sequence[str] = ()
    missing_files: Sequence[str] = ()
    variables: Sequence[str] = ()
    pickled_modules: Sequence[str] = ()
    normalizations: Sequence[str] = ()


class CallInterrupted(Exception):
    """A function hung, crashed or ran out of memory, and its process has been ended.

    ``rows`` are the positions that it was working on, or None if it was between calls.
    """

    def __init__(self, failure: RowFailure, rows: range | None) -> None:
        super().__init__(failure, rows)
        self.failure, self.rows = failure, rows


class FunctionProcess(SupervisedProcess):
    """A new process with a loaded function, for one thread at a time. The caller must ``end`` it.

    It caches and retries nothing, and has a new random state. With ``trial``, it runs under those
    conditions, prints nothing, and ``call_columns`` updates ``observations``. Raises
    FunctionUnavailable if the function cannot be loaded, and later if one of its imports fails.
    """

    def __init__(
        self, spec: FunctionSpec, dtypes: Sequence[DType], trial: TrialConditions | None = None
    ) -> None:
        self.spec, self.dtypes = spec, tuple(dtypes)
        self.needs_restart, self.observations = False, Observations()
        self._running_call: range | None = None
        self._delay_s: float | None = None
        try:
            setup = self._start(trial)
        except TondoError as error:
            message = f"function {spec.name} cannot run: {error.what}"
            raise FunctionUnavailable(message, error.hint) from None
        except OSError as error:
            raise FunctionUnavailable(f"function {spec.name} cannot start: {error}") from None
        self._load(setup)

    def call_rows(self, rows: Sequence[Sequence[Any]]) -> list[RowResult]:
        """Computes a few rows with little overhead. Raises CallInterrupted."""
        frame = self._request([messages.encode_rows(self.spec, self.dtypes, rows)])
        results, self.needs_restart = messages.decode_rows(self.spec, frame)
        self._check_imports(results)
        return results

    def call_columns(
        self, arrays: Sequence[pa.Array], *, step: int | None = None, exact: bool = False
    ) -> ColumnResults:
        """Computes one or more rows. Raises CallInterrupted.

        A batch function gets at most ``step`` and ``spec.batch_size`` rows per call. If it raises,
        smaller batches isolate the cause; with ``exact``, all rows of that call fail instead.
        """
        request = messages.encode_columns(self.spec, self.dtypes, arrays, step=step, exact=exact)
        reply, buffers = unpack(self._request(request))
        self.needs_restart = "needs_restart" in reply
        self.observations = Observations(**reply.get("observations", {}))
        results = messages.decode_columns(self.spec, reply, buffers)
        self._check_imports(results.failures.values())
        return results

    def _check_imports(self, results: Iterable[RowResult]) -> None:
        for result in results:
            if isinstance(result, RowFailure) and result.kind == "unavailable":
                reason = str(result).removeprefix(f"{self._label} ")
                raise FunctionUnavailable(
                    f"{self._label} failed to import a module: it {reason}",
                    "Check the function's imports and requirements=.",
                )

    def _start(self, trial: TrialConditions | None) -> dict[str, Any]:
        """Starts the interpreter, and returns the message that makes it load the function."""
        spec, conditions = self.spec, trial or TrialConditions()
        folder = locations.bundle_folder(spec.digest).resolve()
        manifest = orjson.loads((folder / MANIFEST).read_bytes())
        environment = {
            **child_environment(install_requirements(manifest["requirements"])),
            **_FIXED_ENVIRONMENT,
            "PYTHONHASHSEED": str(conditions.hash_seed),
            "TZ": conditions.time_zone,
        }
        with anonymous_file() as file:
            descriptor = file.fileno()
            os.write(descriptor, _PROGRESS.pack(NO_CALL, 0))
            self._progress = mmap.mmap(descriptor, PROGRESS_BYTES)
            label, program = f"function {spec.name}", ["-c", _PROGRAM]
            super().__init__(label, program, folder / FILES, environment, spec.memory, [descriptor])
        return {
            "code": str(folder / CODE),
            "files": str(folder / FILES),
            "entry": manifest["entry"],
            "load": manifest["load"],
            **invoker_setup(spec, self.dtypes),
            "memory": spec.memory,
            "progress": descriptor,
            "trial": trial and {"clock_shift_s": trial.clock_shift_s},
        }

    def _load(self, setup: dict[str, Any]) -> None:
        hint = "Check the function's imports, load=, files= and requirements=."
        try:
            reply, _ = unpack(self._request(pack(setup), self.spec.load_limit / SECOND))
        except CallInterrupted as error:
            message = f"{error.failure.message} while loading"
            if error.failure.kind == "timeout":
                message = f"{self._label} did not load within {self.spec.load_limit / SECOND:g} s"
            option = {"timeout": "load_limit", "memory": "memory"}.get(error.failure.kind)
            raise FunctionUnavailable(message, f"Raise {option}=." if option else hint) from None
        self.observations = Observations(**reply.get("observations", {}))
        if "error" in reply:
            self.end()
            _, message, traceback = reply["error"]
            hint = _pickle_hint(message, self.observations.pickled_modules) or hint
            raise FunctionUnavailable(
                f"{self._label} failed to load: it {message}\n{traceback}", hint
            )

    def _request(self, parts: Sequence[Any], timeout_s: float = _TRANSFER_LIMIT_S) -> bytearray:
        self._running_call = self._delay_s = None
        try:
            return self.exchange(parts, timeout_s)
        except ProcessEnded as error:
            rows = self._read_progress()
            self.end()
            raise CallInterrupted(RowFailure(str(error), kind=_failure_kind(error)), rows) from None
        except BaseException:
            self.end()  # otherwise, the next caller would get this reply
            raise

    def _read_progress(self) -> range | None:
        start, size = _PROGRESS.unpack_from(self._progress)
        return None if start == NO_CALL else range(start, start + size)

    def _check_time_limit(self) -> None:
        """Times each call separately, without the time that it waits for a busy CPU."""
        call, now, delay_s = self._read_progress(), time.monotonic(), cpu_delay_s(self.pid)
        limit_s = self.spec.time_limit / SECOND
        if call != self._running_call:
            self._running_call = call
            self._deadline = now + (limit_s if call else _TRANSFER_LIMIT_S)
        elif self._delay_s is not None:
            self._deadline += max(0.0, delay_s - self._delay_s)
        self._delay_s = delay_s
        if now > self._deadline:
            raise ProcessTimedOut(f"{self._label} exceeded its time limit of {limit_s:g} s")

    def _exit_error(self) -> ProcessEnded:
        error = super()._exit_error()
        return self._memory_error() if self._process.returncode == OUT_OF_MEMORY_STATUS else error


def invoker_setup(spec: FunctionSpec, dtypes: Sequence[DType]) -> dict[str, Any]:
    """Describes a function's arguments and results to the ``Invoker`` that calls it."""
    return {
        "parameters": [
            (dtype, parameter.container, parameter.is_nullable)
            for parameter, dtype in zip(spec.parameters, dtypes, strict=True)
        ],
        "fields": [result.name for result in spec.results if result.name],
        "result_types": [result.dtype for result in spec.results],
        "is_batch": spec.is_batch,
        "batch_size": spec.batch_size,
    }


def _failure_kind(error: ProcessEnded) -> FailureKind:
    if isinstance(error, ProcessTimedOut):
        return "timeout"
    return "memory" if isinstance(error, MemoryExceeded) else "crash"


def _pickle_hint(message: str, modules: Sequence[str]) -> str | None:
    """Explains a load error about code that a pickle names but does not contain."""
    for module in modules:
        package = module.partition(".")[0]
        if f"'{package}'" not in message:
            continue
        if package == "__main__" or package.startswith("_tondo_project_"):
            return (
                "The pickle refers to code in the script that saved it. Move that code to "
                "helpers.py, save the pickle again, and add `import helpers` inside load."
            )
        if "ModuleNotFoundError" in message:
            return (
                f"The pickle refers to {module}. If that is part of your project, add "
                f"`import {module}` inside load. Otherwise, add its package to requirements=."
            )
    return None
