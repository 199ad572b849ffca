"""Manages a custom-code model's process and enforces its limits."""

from __future__ import annotations

import logging
import os
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from socket import SO_RCVTIMEO, SO_SNDTIMEO, SOL_SOCKET, socketpair
from typing import Any

import numpy as np
import orjson
import psutil

from tondo.features.durations import SECOND
from tondo.features.errors import Transient
from tondo.features.system.process_tree import tree_resident_bytes
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.own_code import main
from tondo.training.package.own_code.packages import install_requirements
from tondo.training.package.own_code.rounding import lossy_matrix_columns, rounding_warning
from tondo.training.package.own_code.values import split_numeric_columns

_POLL_INTERVAL_S, _MEMORY_CHECK_INTERVAL_S = 0.1, 0.5
"""The polling interval during a prediction, and the minimum interval between memory checks."""
_SOCKET_TIMEOUT = struct.pack("@ll", 0, round(_POLL_INTERVAL_S * 1e6))
_READ_SIZE = 65_536
_INHERITED_VARIABLES = (
    "CUDA_VISIBLE_DEVICES",
    "HOME",
    "LANG",
    "LD_LIBRARY_PATH",
    "PATH",
    "TMPDIR",
    "TZ",
)
"""The environment variables passed to the model. Others may contain platform secrets."""
_SINGLE_THREAD_ENV = dict.fromkeys(("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS"), "1")
_log = logging.getLogger("tondo.serving")


class CodeFailed(Exception):
    """Raised when a model's custom code fails. The message includes the traceback."""

    def __init__(self, trace: str) -> None:
        # The message follows the last frame, and may have several lines.
        _, frame_marker, last_frame = trace.rpartition('\n  File "')
        lines = last_frame.splitlines()[1:] if frame_marker else last_frame.splitlines()
        message = " ".join(line for line in lines if line[:1].strip())
        super().__init__(message if message == trace else f"{message}\n{trace}")


class ProcessEnded(Exception):
    """Raised when a model process exits or is killed for exceeding a limit."""


class ProcessInterrupted(ProcessEnded, Transient):
    """Raised when a model process times out or is killed, possibly because of system load."""


class ModelProcess:
    """A subprocess that runs a custom-code model. Not thread-safe."""

    def __init__(self, folder: Path, metadata: Mapping[str, Any]) -> None:
        """Starts the process. Raises CodeFailed or ProcessEnded if the model fails to load."""
        self._columns: Mapping[str, str] = metadata["columns"]
        self._memory_limit, self._time_limit_s = metadata["memory"], metadata["time_limit"] / SECOND
        self.result_names: list[str] = []
        # An estimator converts to floats itself, or else has a ``Conversion`` that refuses.
        self._warn_on_rounding = metadata["class"] != "estimator:Estimator"
        self._warned_columns: set[str] = set()
        packages_folder = install_requirements(metadata["requirements"])
        channel, child_end = socketpair()
        with child_end:
            self._process = subprocess.Popen(
                [sys.executable, "-P", main.__file__, str(child_end.fileno()), str(folder)],
                pass_fds=[child_end.fileno()],
                stdin=subprocess.DEVNULL,
                env=_child_environment(packages_folder),
                cwd=folder,
                start_new_session=True,
            )
        self._stats, self._next_memory_check = psutil.Process(self._process.pid), 0.0
        self._channel = channel
        for option in (SO_RCVTIMEO, SO_SNDTIMEO):  # Python's own timeout is another system call
            channel.setsockopt(SOL_SOCKET, option, _SOCKET_TIMEOUT)
        self._deadline = time.monotonic() + metadata["load_limit"] / SECOND
        try:
            self._receive()
        except BaseException:
            self.end()
            raise

    def predict(self, matrix: Matrix) -> Floats:
        """Scores a batch of rows. Raises CodeFailed or ProcessEnded."""
        numbers, other_columns = split_numeric_columns(matrix, self._columns)
        if self._warn_on_rounding:
            self._warn_once(lossy_matrix_columns(matrix, numbers, self._columns))
        header = orjson.dumps({"rows": len(matrix), "others": other_columns})
        self._deadline = time.monotonic() + self._time_limit_s
        self._send(header, numbers.tobytes())
        reply, content = self._receive()
        return np.frombuffer(content).reshape(reply["shape"])

    def exceeds_memory_limit(self) -> bool:
        """Returns whether the process exceeds its memory limit; False if checked too recently."""
        now = time.monotonic()
        if now < self._next_memory_check:
            return False
        self._next_memory_check = now + _MEMORY_CHECK_INTERVAL_S
        return bool(self.resident_bytes() > self._memory_limit)

    def resident_bytes(self) -> int:
        """Returns the resident memory of the process and its children, or 0 after exit."""
        return tree_resident_bytes(self._stats)

    def end(self) -> None:
        """Kills the process and all of its children."""
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._channel.close()

    def _warn_once(self, rounded_columns: set[str]) -> None:
        if names := rounded_columns - self._warned_columns:
            self._warned_columns |= names
            _log.warning("%s", rounding_warning(sorted(names)))

    def _send(self, header: bytes, content: bytes) -> None:
        data = memoryview(main.MESSAGE_SIZES.pack(len(header), len(content)) + header + content)
        while data:
            try:
                data = data[self._channel.send(data) :]
            except BlockingIOError:
                self._check_limits()
            except OSError:
                raise self._exit_error() from None

    def _receive(self) -> tuple[Any, bytes]:
        data = self._read_at_least(bytearray(), main.MESSAGE_SIZES.size)
        header_size, payload_size = main.MESSAGE_SIZES.unpack_from(data)
        start = main.MESSAGE_SIZES.size + header_size
        self._read_at_least(data, start + payload_size)
        reply = orjson.loads(data[main.MESSAGE_SIZES.size : start])
        if reply.get("names"):
            self.result_names = reply["names"]
        if "error" in reply:
            raise CodeFailed(reply["error"])
        return reply, bytes(data[start:])

    def _read_at_least(self, data: bytearray, size: int) -> bytearray:
        """Reads until ``data`` has at least ``size`` bytes, all from the same message."""
        while len(data) < size:
            try:
                chunk = self._channel.recv(max(size - len(data), _READ_SIZE))
            except BlockingIOError:
                self._check_limits()
                continue
            except OSError:
                chunk = b""
            if not chunk:
                raise self._exit_error()
            data += chunk
        return data

    def _check_limits(self) -> None:
        """Raises ProcessEnded if the process has exited or exceeds a limit."""
        if self._process.poll() is not None:
            raise self._exit_error()
        if time.monotonic() > self._deadline:
            raise ProcessInterrupted("the model process did not respond within its time limit")
        if self.exceeds_memory_limit():
            raise ProcessEnded(
                "the model process used more memory than its limit of "
                f"{self._memory_limit / 1e9:g} GB"
            )

    def _exit_error(self) -> ProcessEnded:
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(_POLL_INTERVAL_S)
        status = self._process.returncode
        cause = f"signal {-status}" if status and status < 0 else f"status {status}"
        kind = ProcessInterrupted if status == -signal.SIGKILL else ProcessEnded
        return kind(f"the model process exited ({cause})")


def _child_environment(packages_folder: Path | None) -> dict[str, str]:
    variables = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
    return {
        **_SINGLE_THREAD_ENV,
        **variables,
        **({"PYTHONPATH": str(packages_folder)} if packages_folder else {}),
    }
