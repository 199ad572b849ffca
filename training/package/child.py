"""Runs work that could crash or hang in a child process, with limits on time and memory."""

from __future__ import annotations

import os
import re
import signal
import subprocess
import sys
from collections.abc import Callable
from contextlib import suppress
from importlib import import_module
from pathlib import Path

from tondo.features.errors import DamagedData, Unfinished
from tondo.features.system.child_failure import ChildFailure
from tondo.features.system.child_process import ChildProcess, child_environment, with_tondo_on_path
from tondo.features.system.extras import install_hint
from tondo.features.system.fast_imports import collect_garbage_rarely
from tondo.training.package.fork_server import ForkServer
from tondo.training.package.operating_system import limit_resources
from tondo.training.package.reasons import summarize_error

CHILD_TIMEOUT_S = 120.0
MAX_CHILD_BYTES = 4 << 30
"""The limit on a child's writable memory. The libraries alone take 0.8 GB."""
_COPIES_OF_A_MODEL = 8
"""Reading, rewriting and loading an ONNX file hold up to this many copies of it at a time."""
_SETUP_VARIABLES = re.compile(
    r"(PYTHON|PIP_|UV_|XDG_|SSL_|DYLD_|LC_|LD_).*|.+_(PROXY|proxy|CA_BUNDLE)"
)
"""Environment variables needed to import libraries and install a model's requirements."""
MAX_ATTEMPTS = 3
BUSY_HINT = "The machine may be short of CPU or memory. Try again when it is less busy."
_FAILURE_STATUS = 3
"""The exit status of a child whose output is a ChildFailure."""
_CHILD_SCRIPT = f"from {__name__} import child_main; child_main()"


class StepTimedOut(DamagedData):
    """Raised when a single step in a child process exceeds its timeout."""


def run_in_subprocess(
    function: str,
    *arguments: str,
    timeout: float = CHILD_TIMEOUT_S,
    memory: int = MAX_CHILD_BYTES,
    server: ForkServer | None = None,
) -> bytes:
    """Calls ``function`` (``module:name``) in a child process and returns the resulting bytes.

    ``timeout`` is in seconds and ``memory`` in bytes. Raises DamagedData if the function fails or
    the child crashes, and its subclass Unfinished if the child times out or is killed, e.g. when
    memory runs out. The child is forked from ``server``, if that is running and free.
    """
    limits = str(memory), str(int(max(timeout, CHILD_TIMEOUT_S)))
    command = [sys.executable, "-c", _CHILD_SCRIPT, *limits, function, *arguments]
    try:
        child = (server and server.run(command, timeout)) or _run(
            command, check_environment(), timeout
        )
    except subprocess.TimeoutExpired:
        raise Unfinished(
            f"the subprocess did not finish within {timeout:.0f} s", BUSY_HINT
        ) from None
    if child.returncode == -signal.SIGALRM:
        raise StepTimedOut("the subprocess exceeded its time limit")
    if child.returncode == -signal.SIGPROF:
        from tondo.training.package.row_limits import LIMIT_HINT, TIME_PROBLEM

        raise DamagedData(TIME_PROBLEM, LIMIT_HINT)
    if child.returncode == -signal.SIGKILL:
        raise Unfinished("the subprocess was killed (signal 9)", BUSY_HINT)
    if child.returncode < 0:
        raise DamagedData(f"the subprocess crashed (signal {-child.returncode})")
    if child.returncode == _FAILURE_STATUS:
        failure = ChildFailure.decode(child.stdout)
        if failure.is_transient:
            raise Unfinished(failure.what, BUSY_HINT)
        raise DamagedData(failure.what, failure.hint)
    if child.returncode:
        raise DamagedData(f"the subprocess exited with status {child.returncode}")
    return child.stdout


def memory_for_model(path: Path) -> int:
    """Returns the memory limit for a child that opens a model file, which may not exist."""
    return MAX_CHILD_BYTES + _COPIES_OF_A_MODEL * (path.stat().st_size if path.is_file() else 0)


def check_environment() -> dict[str, str]:
    """Returns a child's environment, which has no credentials because it opens untrusted files."""
    setup = {name: value for name, value in os.environ.items() if _SETUP_VARIABLES.fullmatch(name)}
    # The memory that a GPU maps would count toward the limit.
    return with_tondo_on_path(child_environment(None) | setup | {"CUDA_VISIBLE_DEVICES": ""})


def _run(
    command: list[str], env: dict[str, str], timeout: float
) -> subprocess.CompletedProcess[bytes]:
    with ChildProcess(command, env, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as child:
        output, _ = child.communicate(timeout=timeout)
    return subprocess.CompletedProcess(command, child.returncode, output)


def with_retries[T](operation: Callable[[], T]) -> T:
    """Calls ``operation`` and retries on Unfinished, for at most ``MAX_ATTEMPTS`` attempts."""
    for _ in range(MAX_ATTEMPTS - 1):
        with suppress(Unfinished):
            return operation()
    return operation()


def child_main() -> None:
    """Runs the function named in argv under resource limits (the child's entry point)."""
    memory_bytes, cpu_seconds, function, *arguments = sys.argv[1:]
    collect_garbage_rarely()
    limit_resources(int(memory_bytes), int(cpu_seconds))
    sys.modules["sklearn"] = None  # type: ignore[assignment]  # importing it would take seconds
    module, _, name = function.partition(":")
    with os.fdopen(os.dup(1), "wb") as parent_pipe:
        os.dup2(2, 1)  # keeps library output out of the result
        try:
            parent_pipe.write(getattr(import_module(module), name)(*arguments))
        except Exception as error:
            message, hint = summarize_error(error), install_hint(error)
            parent_pipe.write(
                ChildFailure.from_exception(error, default_what=message, default_hint=hint).encode()
            )
            sys.exit(_FAILURE_STATUS)
