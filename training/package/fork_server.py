"""A process that imports modules once, and then forks a new child for each check.

A new interpreter spends a second on imports before it validates a package in a tenth of that. The
server opens no package itself. It dies with its parent, and exits after 15 idle minutes.
"""

from __future__ import annotations

import atexit
import os
import subprocess
import sys
import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from importlib import import_module
from multiprocessing.connection import Connection, Pipe
from typing import NoReturn

import orjson
import pyarrow as pa

from tondo.features.system import compute_time
from tondo.features.system.child_process import ChildProcess
from tondo.features.system.fast_imports import fast_imports
from tondo.training.package.operating_system import CAN_FORK

_IDLE_S = 900.0


class ForkServer:
    """Runs ``python -c`` commands, one at a time, in children that start with ``modules``."""

    def __init__(self, *modules: str) -> None:
        self._modules, self._owner, self._lock = modules, os.getpid(), threading.Lock()
        self._running: tuple[ChildProcess, Connection] | None = None
        atexit.register(self.stop)

    def start(self, environment: Mapping[str, str]) -> None:
        """Starts the server unless it is running. Does not wait for its imports."""
        if not self._acquire():
            return
        try:
            if self._running is None or self._running[0].poll() is not None:
                self.stop()
                ours, theirs = Pipe()
                script = f"from {__name__} import serve; serve({theirs.fileno()}, {self._modules})"
                with theirs:
                    process = ChildProcess(
                        [sys.executable, "-c", script],
                        environment,
                        [theirs.fileno()],
                        stdout=subprocess.DEVNULL,
                        stderr=subprocess.DEVNULL,
                    )
                self._running = process, ours
        finally:
            self._lock.release()

    def run(
        self, command: Sequence[str], timeout: float
    ) -> subprocess.CompletedProcess[bytes] | None:
        """Returns the result, or None if the server is busy or gone. Raises TimeoutExpired."""
        if not self._acquire():
            return None
        result = None
        try:
            with suppress(EOFError, OSError):
                result = self._running and _request(self._running[1], command, timeout)
            return result
        finally:
            if result is None:  # a late reply would answer the next request
                self.stop()
            self._lock.release()

    def stop(self) -> None:
        """Kills the server and its child."""
        running, self._running = self._running, None
        if running is not None:
            running[0].end()
            running[1].close()

    def _acquire(self) -> bool:
        return CAN_FORK and os.getpid() == self._owner and self._lock.acquire(blocking=False)


def _request(
    server: Connection, command: Sequence[str], timeout: float
) -> subprocess.CompletedProcess[bytes]:
    server.send_bytes(b"\0".join(map(os.fsencode, command[2:])))
    if not server.poll(timeout):
        raise subprocess.TimeoutExpired(command, timeout)
    status, cpu_seconds = orjson.loads(server.recv_bytes())
    compute_time.count(compute_time.ComputeTime(cpu_seconds))
    return subprocess.CompletedProcess(command, status, server.recv_bytes())


def serve(descriptor: int, modules: Sequence[str]) -> None:
    """Answers requests on a socket (the server's entry point)."""
    parent = Connection(descriptor)
    with fast_imports():
        for module in modules:
            import_module(module)
        pa.array([0])  # the first conversion imports pandas, if it is installed
    while parent.poll(_IDLE_S):
        script, *sys.argv[1:] = map(os.fsdecode, parent.recv_bytes().split(b"\0"))
        read_end, write_end = os.pipe()
        if (pid := os.fork()) == 0:
            parent.close()
            os.dup2(write_end, 1)
            _run_script(script)
        os.close(write_end)
        with os.fdopen(read_end, "rb") as pipe:
            output = pipe.read()
        _, status, usage = os.wait4(pid, 0)
        reply = os.waitstatus_to_exitcode(status), usage.ru_utime + usage.ru_stime
        parent.send_bytes(orjson.dumps(reply))
        parent.send_bytes(output)


def _run_script(script: str) -> NoReturn:
    status = 1
    try:
        exec(script, {})
        status = 0
    except SystemExit as request:
        status = int(request.code or 0)
    finally:
        os._exit(status)
