"""Runs user code in a subprocess without secrets, and enforces its time and memory limits."""

from __future__ import annotations

import os
import signal
import struct
import subprocess
import sys
import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from socket import SO_RCVTIMEO, SO_SNDBUF, SO_SNDTIMEO, SOL_SOCKET, socket, socketpair
from typing import Any
from weakref import WeakSet

import psutil

from tondo.features.errors import Transient
from tondo.features.system.child_process import ChildProcess
from tondo.features.system.process_tree import tree_resident_bytes

_MESSAGE_SIZES = struct.Struct("<QQ")
"""The start of a message: the sizes of its header and its payload."""
_POLL_INTERVAL_S = 0.025
_TREE_CHECK_INTERVAL_S = 0.5
"""Finding a process's children scans all processes, so it is not done at every poll."""
_SOCKET_TIMEOUT = struct.pack("@ll", 0, round(_POLL_INTERVAL_S * 1e6))
_READ_SIZE = 65_536
_channels: WeakSet[socket] = WeakSet()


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
        _channels.add(self.channel)
        with child_end:
            for endpoint in (self.channel, child_end):  # fewer context switches for large batches
                endpoint.setsockopt(SOL_SOCKET, SO_SNDBUF, 1 << 20)
            self._process = ChildProcess(
                [sys.executable, "-P", *program, str(child_end.fileno()), str(folder)],
                environment,
                [child_end.fileno(), *shared_descriptors],
                cwd=folder,
            )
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
        self._process.end()
        self.channel.close()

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


def _close_channels_after_fork() -> None:
    """Keeps a forked copy of this process from talking to the subprocesses."""
    for channel in _channels:
        channel.close()


os.register_at_fork(after_in_child=_close_channels_after_fork)
