"""The process of a model with code of its own, and its limits."""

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
from tondo.training.package.own_code.packages import packages_for
from tondo.training.package.own_code.rounding import rounded_in_matrix, rounding_remark
from tondo.training.package.own_code.values import split_kinds

_LOOK_S, _LOOK_AGAIN_S = 0.1, 0.5
"""How often the process is looked after while it answers, and its memory at most."""
_LOOK = struct.pack("@ll", 0, round(_LOOK_S * 1e6))
_AT_ONCE = 65_536
_KEPT = ("CUDA_VISIBLE_DEVICES", "HOME", "LANG", "LD_LIBRARY_PATH", "PATH", "TMPDIR", "TZ")
"""The variables that the code gets. Others have the platform's secrets."""
_ONE_THREAD = dict.fromkeys(("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS"), "1")
_log = logging.getLogger("tondo.serving")


class CodeFailed(Exception):
    """The code of a model raised an error, with which the message begins."""

    def __init__(self, trace: str) -> None:
        # The message follows the last frame, and may have several lines.
        _, frame, rest = trace.rpartition('\n  File "')
        lines = rest.splitlines()[1:] if frame else rest.splitlines()
        last = " ".join(line for line in lines if line[:1].strip())
        super().__init__(last if last == trace else f"{last}\n{trace}")


class ProcessEnded(Exception):
    """The process of a model has ended, or was ended because it broke a limit."""


class ProcessInterrupted(ProcessEnded, Transient):
    """The process of a model timed out or was killed, which may be due to load."""


class ModelProcess:
    """A process that has loaded a model from a folder. Only one thread may use it."""

    def __init__(self, folder: Path, about: Mapping[str, Any]) -> None:
        """Raises CodeFailed or ProcessEnded if it does not load."""
        self._columns: Mapping[str, str] = about["columns"]
        self._memory, self._seconds = about["memory"], about["time_limit"] / SECOND
        self.result_names: list[str] = []
        # An estimator converts to floats itself, or else has a ``Conversion`` that refuses.
        self._warns_of_rounding = about["class"] != "estimator:Estimator"
        self._rounded: set[str] = set()
        packages = packages_for(about["requirements"])
        channel, theirs = socketpair()
        with theirs:
            self._process = subprocess.Popen(
                [sys.executable, "-P", main.__file__, str(theirs.fileno()), str(folder)],
                pass_fds=[theirs.fileno()],
                stdin=subprocess.DEVNULL,
                env=_environment(packages),
                cwd=folder,
                start_new_session=True,
            )
        self._about, self._next_look = psutil.Process(self._process.pid), 0.0
        self._channel = channel
        for option in (SO_RCVTIMEO, SO_SNDTIMEO):  # Python's own timeout is another system call
            channel.setsockopt(SOL_SOCKET, option, _LOOK)
        self._wait_until = time.monotonic() + about["load_limit"] / SECOND
        try:
            self._receive()
        except BaseException:
            self.end()
            raise

    def predict(self, matrix: Matrix) -> Floats:
        """The answers for some rows. Raises CodeFailed, or ProcessEnded."""
        numbers, others = split_kinds(matrix, self._columns)
        if self._warns_of_rounding:
            self._warn_once(rounded_in_matrix(matrix, numbers, self._columns))
        header = orjson.dumps({"rows": len(matrix), "others": others})
        self._wait_until = time.monotonic() + self._seconds
        self._send(header, numbers.tobytes())
        about, content = self._receive()
        return np.frombuffer(content).reshape(about["shape"])

    def has_leaked(self) -> bool:
        """Whether it had more memory than its limit when this was last looked at."""
        now = time.monotonic()
        if now < self._next_look:
            return False
        self._next_look = now + _LOOK_AGAIN_S
        return bool(self.resident_bytes() > self._memory)

    def resident_bytes(self) -> int:
        """The memory that it and its children have; 0 if it has ended."""
        return tree_resident_bytes(self._about)

    def end(self) -> None:
        """Ends it, with all processes that it has started."""
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        self._channel.close()

    def _warn_once(self, rounded: set[str]) -> None:
        if names := rounded - self._rounded:
            self._rounded |= names
            _log.warning("%s", rounding_remark(sorted(names)))

    def _send(self, header: bytes, content: bytes) -> None:
        data = memoryview(main.SIZES.pack(len(header), len(content)) + header + content)
        while data:
            try:
                data = data[self._channel.send(data) :]
            except BlockingIOError:
                self._check()
            except OSError:
                raise self._ended() from None

    def _receive(self) -> tuple[Any, bytes]:
        data = self._read(bytearray(), main.SIZES.size)
        header, content = main.SIZES.unpack_from(data)
        begin = main.SIZES.size + header
        self._read(data, begin + content)
        about = orjson.loads(data[main.SIZES.size : begin])
        if about.get("names"):
            self.result_names = about["names"]
        if "error" in about:
            raise CodeFailed(about["error"])
        return about, bytes(data[begin:])

    def _read(self, data: bytearray, size: int) -> bytearray:
        """Adds to the data until they have a size. There may be more, but of one message only."""
        while len(data) < size:
            try:
                part = self._channel.recv(max(size - len(data), _AT_ONCE))
            except BlockingIOError:
                self._check()
                continue
            except OSError:
                part = b""
            if not part:
                raise self._ended()
            data += part
        return data

    def _check(self) -> None:
        """Raises ProcessEnded if the process has ended, or breaks a limit."""
        if self._process.poll() is not None:
            raise self._ended()
        if time.monotonic() > self._wait_until:
            raise ProcessInterrupted("it did not answer within its time limit")
        if self.has_leaked():
            raise ProcessEnded(f"it used more memory than its limit of {self._memory / 1e9:g} GB")

    def _ended(self) -> ProcessEnded:
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(_LOOK_S)
        status = self._process.returncode
        how = f"signal {-status}" if status and status < 0 else f"status {status}"
        kind = ProcessInterrupted if status == -signal.SIGKILL else ProcessEnded
        return kind(f"its process ended ({how})")


def _environment(packages: Path | None) -> dict[str, str]:
    kept = {name: os.environ[name] for name in _KEPT if name in os.environ}
    return {**_ONE_THREAD, **kept, **({"PYTHONPATH": str(packages)} if packages else {})}
