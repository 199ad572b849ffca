"""A child process that answers JSON requests, so that users' code never runs in its parent."""

from __future__ import annotations

import json
import os
import socket
import sys
import tempfile
import time
import traceback
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

from tondo.features.errors import BadInput, DefinitionError, TondoError, Unavailable
from tondo.features.system.child_process import ChildProcess, with_tondo_on_path
from tondo.features.system.telemetry import NO_TELEMETRY_ENV

_DEFAULT_TIMEOUT_S = 6 * 3600
_EXIT_TIMEOUT_S = 15
_LOG_TAIL_BYTES = 2000
_ERRORS = {kind.__name__: kind for kind in (DefinitionError, Unavailable)}


class Child:
    """Starts a module that calls ``serve``. ``context`` is the prefix of error messages."""

    def __init__(
        self,
        module: str,
        context: str,
        environment: Mapping[str, str],
        on_status: Callable[[str], None] = lambda status: None,
    ) -> None:
        self._on_status = on_status
        self._failure: BadInput | None = None
        self._context = context
        self._is_busy = False
        self._log = tempfile.TemporaryFile()  # noqa: SIM115
        self._socket, child_socket = socket.socketpair()
        with child_socket:
            self._process = ChildProcess(
                [sys.executable, "-P", "-m", module, str(child_socket.fileno())],
                with_tondo_on_path({**NO_TELEMETRY_ENV, **environment, "TZ": "UTC"}),
                [child_socket.fileno()],
                stdout=self._log,
                stderr=self._log,
            )

    def call(self, request: Mapping[str, Any], time_limit: int | None) -> Any:
        """Returns the child's result, or raises its error. ``time_limit`` is in µs."""
        seconds = _DEFAULT_TIMEOUT_S if time_limit is None else int(time_limit) / 1e6
        if self._failure is not None:  # a late reply would be mistaken for that to this request
            raise self._failure
        self._is_busy = True
        try:
            reply = self._exchange(request, seconds)
        except BadInput as error:
            self._failure = error
            raise
        self._is_busy = False
        if "error" in reply:
            kind = _ERRORS.get(reply["error"], BadInput)
            raise kind(f"{self._context}: {reply['what']}", reply["hint"])
        return reply["result"]

    def _exchange(self, request: Mapping[str, Any], seconds: float) -> Any:
        deadline, status = time.monotonic() + seconds, ""
        self._socket.settimeout(seconds)
        try:
            with suppress(ConnectionError), self._socket.makefile("rb") as replies:
                self._socket.sendall(json.dumps(request).encode() + b"\n")
                while (line := replies.readline()).endswith(b"\n"):
                    if "status" not in (reply := json.loads(line)):
                        return reply
                    self._on_status(status := reply["status"])
                    self._socket.settimeout(max(0.001, deadline - time.monotonic()))
        except TimeoutError:
            detail = f", and was {status}" if status else self._log_tail()
            raise BadInput(
                f"{self._context} was not computed within {seconds:g} s{detail}",
                "Raise time_limit=, or set lookback= so that only changed days are computed.",
            ) from None
        raise BadInput(
            f"{self._context}: the process that computes it crashed{self._log_tail()}",
            "Check that the code does not exit, and that the machine has enough memory.",
        )

    def close(self) -> None:
        """Stops the child and the processes that it started."""
        with self._process, self._socket, self._log:
            if not self._is_busy:
                with suppress(OSError):  # the child closes its end after it has cleaned up
                    self._socket.settimeout(_EXIT_TIMEOUT_S)
                    self._socket.shutdown(socket.SHUT_WR)
                    self._socket.recv(1)

    def _log_tail(self) -> str:
        start = max(0, os.fstat(self._log.fileno()).st_size - _LOG_TAIL_BYTES)
        text = os.pread(self._log.fileno(), _LOG_TAIL_BYTES, start).decode(errors="replace")
        return f". Its last output:\n{text.strip()}" if text.strip() else ""


def serve(handle: Callable[[Any], Any], clean_up: Callable[[], None] = lambda: None) -> None:
    """Answers the parent's requests until it closes the connection or dies."""
    with socket.socket(fileno=int(sys.argv[1])) as channel, channel.makefile("rb") as requests:
        channel.set_inheritable(False)
        for line in requests:
            try:
                reply = {"result": handle(json.loads(line))}
            except TondoError as error:
                reply = {"error": type(error).__name__, "what": error.what, "hint": error.hint}
            except Exception:
                reply = {"error": "", "what": traceback.format_exc(), "hint": ""}
            channel.sendall(json.dumps(reply).encode() + b"\n")
        clean_up()


def send_status(status: str) -> None:
    """Tells the parent why the current request is waiting. "" means that it no longer is."""
    os.write(int(sys.argv[1]), json.dumps({"status": status}).encode() + b"\n")
