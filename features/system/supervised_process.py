"""Runs user code in a subprocess without secrets, and enforces its time and memory limits."""

from __future__ import annotations

import fcntl
import os
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from socket import SO_RCVTIMEO, SO_SNDBUF, SO_SNDTIMEO, SOL_SOCKET, socketpair
from typing import Any
from weakref import WeakSet

import psutil

from tondo.features.errors import Transient
from tondo.features.system.process_tree import kill_tree, tree_resident_bytes
from tondo.features.system.telemetry import NO_TELEMETRY_ENV

_MESSAGE_SIZES = struct.Struct("<QQ")
"""The start of a message: the sizes of its header and its payload."""
_POLL_INTERVAL_S = 0.025
_TREE_CHECK_INTERVAL_S = 0.5
"""Finding a process's children scans all processes, so it is not done at every poll."""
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
"""The environment variables passed to user code. Others may contain platform secrets."""
_SINGLE_THREAD_ENV = dict.fromkeys(("OMP_NUM_THREADS", "OPENBLAS_NUM_THREADS"), "1")
_running: WeakSet[SupervisedProcess] = WeakSet()


class ProcessEnded(Exception):
    """Raised when a supervised process exits or is killed for exceeding a limit."""


class ProcessInterrupted(ProcessEnded, Transient):
    """Raised when a supervised process times out or is killed, possibly because of system load."""


class ProcessTimedOut(ProcessInterrupted):
    """Raised when a supervised process does not respond in time."""


class MemoryExceeded(ProcessEnded):
    """Raised when a supervised process uses more memory than its limit."""


class SupervisedProcess:
    """A Python subprocess that answers messages on a socket, for one thread at a time.

    It runs as ``python PROGRAM SOCKET_DESCRIPTOR FOLDER``. It and its children are killed when this
    process exits. ``label`` names it in errors, and ``memory_limit`` is in bytes.
    """

    def __init__(
        self,
        label: str,
        program: Sequence[str],
        folder: Path,
        environment: Mapping[str, str],
        memory_limit: int,
        shared_descriptors: Sequence[int] = (),
    ) -> None:
        self._label, self._memory_limit = label, memory_limit
        self._deadline = self._next_tree_check = 0.0
        self.channel, child_end = socketpair()
        read_end, write_end = os.pipe()
        self._lifeline = os.fdopen(write_end, "wb", buffering=0)
        _running.add(self)
        try:
            for endpoint in (self.channel, child_end):  # fewer context switches for large batches
                endpoint.setsockopt(SOL_SOCKET, SO_SNDBUF, 1 << 20)
            self._process = subprocess.Popen(
                [sys.executable, "-P", *program, str(child_end.fileno()), str(folder)],
                pass_fds=[child_end.fileno(), read_end, *shared_descriptors],
                stdin=subprocess.DEVNULL,
                env=environment,
                cwd=folder,
                start_new_session=True,
            )
            self._watchdog = _kill_group_on_close(read_end, self._process.pid)
        except BaseException:
            self._release()
            raise
        finally:
            child_end.close()
            os.close(read_end)
        self.pid = self._process.pid
        self._stats = psutil.Process(self.pid)
        for option in (SO_RCVTIMEO, SO_SNDTIMEO):  # Python's own timeout is another system call
            self.channel.setsockopt(SOL_SOCKET, option, _SOCKET_TIMEOUT)

    def exchange(self, message_parts: Sequence[Any], timeout_s: float) -> bytearray:
        """Sends buffers and returns the whole next message. Raises ProcessEnded."""
        self._deadline = time.monotonic() + timeout_s
        for part in message_parts:
            self._send(memoryview(part))
        return self._receive()

    def exceeds_memory_limit(self) -> bool:
        """Returns whether the process exceeds its memory limit; False if checked too recently."""
        now = time.monotonic()
        if now < self._next_tree_check:
            return False
        self._next_tree_check = now + _TREE_CHECK_INTERVAL_S
        return self.resident_bytes() > self._memory_limit

    def resident_bytes(self) -> int:
        """Returns the resident memory of the process and its children, or 0 after exit."""
        return tree_resident_bytes(self._stats)

    def has_exited(self) -> bool:
        """Returns whether the process is gone."""
        return self._process.poll() is not None

    def end(self) -> None:
        """Kills the process and all of its children. Does nothing the second time."""
        if self._lifeline.closed:
            return
        if not self.has_exited():
            kill_tree(self._stats)  # including children that have left the process group
        with suppress(ProcessLookupError, PermissionError):  # macOS refuses to signal zombies
            os.killpg(self.pid, signal.SIGKILL)
        self._release()
        if self._watchdog is not None:
            self._watchdog.wait()
        self._process.wait()

    def _release(self) -> None:
        self.channel.close()
        self._lifeline.close()

    def _send(self, data: memoryview) -> None:
        while data:
            try:
                data = data[self.channel.send(data) :]
            except BlockingIOError:
                self._check_limits()
            except OSError:
                raise self._exit_error() from None

    def _receive(self) -> bytearray:
        start = bytearray()
        while len(start) < _MESSAGE_SIZES.size:
            start += self._read(self.channel.recv, _READ_SIZE)
        size, position = _MESSAGE_SIZES.size + sum(_MESSAGE_SIZES.unpack_from(start)), len(start)
        if position == size:
            return start
        if not position < size <= self._memory_limit:
            raise ProcessEnded(f"{self._label} sent an invalid message")
        message = bytearray(size)
        message[:position] = start
        while position < size:
            position += self._read(self.channel.recv_into, memoryview(message)[position:])
        return message

    def _read(self, receive: Any, argument: Any) -> Any:
        while True:
            try:
                if result := receive(argument):
                    return result
            except BlockingIOError:
                self._check_limits()
                continue
            except OSError:
                pass
            raise self._exit_error()

    def _check_limits(self) -> None:
        """Raises ProcessEnded if the process has exited or exceeds a limit."""
        if self.has_exited():
            raise self._exit_error()
        self._check_time_limit()
        with suppress(psutil.Error):
            if self._stats.memory_info().rss > self._memory_limit or self.exceeds_memory_limit():
                raise self._memory_error()

    def _check_time_limit(self) -> None:
        if time.monotonic() > self._deadline:
            raise ProcessTimedOut(f"{self._label} did not respond within its time limit")

    def _memory_error(self) -> MemoryExceeded:
        return MemoryExceeded(
            f"{self._label} used more memory than its limit of {self._memory_limit / 1e9:g} GB"
        )

    def _exit_error(self) -> ProcessEnded:
        with suppress(subprocess.TimeoutExpired):
            self._process.wait(1.0)
        status = self._process.returncode
        cause = f"signal {-status}" if status and status < 0 else f"status {status}"
        kind = ProcessInterrupted if status == -signal.SIGKILL else ProcessEnded
        return kind(f"{self._label} exited ({cause})")


def child_environment(packages_folder: Path | None) -> dict[str, str]:
    """Returns the environment for user code, with its installed requirements on the import path."""
    variables = {name: os.environ[name] for name in _INHERITED_VARIABLES if name in os.environ}
    return {
        **_SINGLE_THREAD_ENV,
        **NO_TELEMETRY_ENV,
        **variables,
        **({"PYTHONPATH": str(packages_folder)} if packages_folder else {}),
    }


def _kill_group_on_close(read_end: int, group: int) -> subprocess.Popen[bytes] | None:
    """Has a process group killed when a pipe closes. Returns the watchdog, if one is needed.

    Unlike ``PR_SET_PDEATHSIG``, this outlasts the calling thread and reaches grandchildren.
    """
    if not hasattr(fcntl, "F_SETSIG"):  # only Linux can send the signal itself
        command = ["/bin/sh", "-c", f"read _; kill -9 -{group} 2>/dev/null"]
        return subprocess.Popen(command, stdin=read_end, start_new_session=True)
    fcntl.fcntl(read_end, fcntl.F_SETOWN, -group)
    fcntl.fcntl(read_end, fcntl.F_SETSIG, signal.SIGKILL)
    fcntl.fcntl(read_end, fcntl.F_SETFL, os.O_ASYNC)
    return None


def _disown_after_fork() -> None:
    """Keeps a forked copy of this process from using, killing or prolonging the subprocesses."""
    for process in _running:
        process._release()


os.register_at_fork(after_in_child=_disown_after_fork)
