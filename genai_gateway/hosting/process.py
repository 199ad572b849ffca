"""Runs an inference server on loopback, for no longer than this process lives."""

from __future__ import annotations

import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
import threading
import time
from collections import deque
from collections.abc import Mapping, Sequence
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from typing import Any

import orjson

from tondo.genai_gateway.hosting.spec import HostingError
from tondo.genai_gateway.operating_system import SERVER_LAUNCHER

HOST = "127.0.0.1"
_INHERITED_NAMES = frozenset({"HOME", "LANG", "PATH", "TMPDIR", "XDG_CACHE_HOME"})
_INHERITED_PREFIXES = ("CUDA_", "DYLD_", "GGML_", "HIP_", "LD_", "NCCL_", "ROCR_", "VLLM_")
"""The server gets only these variables. Others may have secrets, or set its options."""
_START_TIMEOUT_S, _CALL_TIMEOUT_S, _POLL_INTERVAL_S = 1_800.0, 300.0, 0.02
_ERROR_LINES = 3
_EXCEPTION_PATTERN = re.compile(r"\b\w+Error: .*")


class StartFailed(HostingError):
    """A server exited while it started. ``output`` is the end of what it printed."""

    output = ""


def find_program(program: str, install_hint: str) -> str:
    """Returns the path of an executable. Raises HostingError with the hint if it is missing."""
    if (path := shutil.which(program)) is None:
        raise HostingError(f"the program {program} was not found", install_hint)
    return path


class ServerProcess:
    """A server that has started. It takes its port as ``--port``, and its key in a variable."""

    def __init__(
        self,
        command: Sequence[str],
        key_variable: str,
        variables: Mapping[str, str],
        folder: Path | None = None,
    ) -> None:
        self._program, self._port, key = Path(command[0]).name, _free_port(), secrets.token_hex(24)
        self.url = f"http://{HOST}:{self._port}"
        self.headers = {"authorization": f"Bearer {key}", "content-type": "application/json"}
        inherited = {
            name: value
            for name, value in os.environ.items()
            if name in _INHERITED_NAMES or name.startswith(_INHERITED_PREFIXES)
        }
        address = "--host", HOST, "--port", str(self._port)
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", SERVER_LAUNCHER, "sh", *command, *address],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env={**inherited, **variables, key_variable: key},
            cwd=folder,
            start_new_session=True,
        )
        self.pid = self._process.pid
        # Only the output of a failed start is shown. Later lines could quote prompts.
        self._last_lines = deque[str](maxlen=2_000)
        self._reader = threading.Thread(target=self._read_output, daemon=True)
        self._reader.start()
        try:
            self._wait_until_ready()
        except BaseException:
            self.stop()
            raise

    def exit_reason(self) -> str:
        """Describes how the server exited, or returns "" while it runs."""
        if (status := self._process.poll()) is None:
            return ""
        if status == -signal.SIGKILL:
            return f"{self._program} was killed, perhaps for lack of memory"
        cause = f"signal {-status}" if status < 0 else f"status {status}"
        return f"{self._program} exited with {cause}"

    def call(self, path: str, body: Mapping[str, Any] | None = None) -> bytes:
        """Gets a path, or posts JSON to it, and returns the response. Raises HostingError."""
        method, payload = ("GET", None) if body is None else ("POST", orjson.dumps(body))
        try:
            with closing(HTTPConnection(HOST, self._port, timeout=_CALL_TIMEOUT_S)) as connection:
                connection.request(method, path, payload, self.headers)
                response = connection.getresponse()
                content = response.read()
        except (OSError, HTTPException) as error:
            problem = f"{self._program} did not answer {path}: {error}"
            raise HostingError(self.exit_reason() or problem) from None
        if response.status != 200:
            text = content.decode(errors="replace")[:300]
            raise HostingError(f"{self._program} answered {path} with {response.status}: {text}")
        return content

    def stop(self) -> None:
        """Kills the server and its children."""
        assert self._process.stdin is not None
        self._process.stdin.close()
        self._process.kill()
        self._process.wait()

    def _wait_until_ready(self) -> None:
        deadline = time.monotonic() + _START_TIMEOUT_S
        while not self._is_healthy():
            if reason := self.exit_reason():
                self.stop()
                self._reader.join(1.0)
                failure = StartFailed(f"{reason} while it started: {self._last_errors()}")
                failure.output = "\n".join(self._last_lines.copy())
                raise failure
            if time.monotonic() > deadline:
                raise HostingError(f"{self._program} did not start in time: {self._last_errors()}")
            time.sleep(_POLL_INTERVAL_S)

    def _is_healthy(self) -> bool:
        with (
            suppress(OSError, HTTPException),
            closing(HTTPConnection(HOST, self._port, timeout=5)) as connection,
        ):
            connection.request("GET", "/health")
            return connection.getresponse().status == 200
        return False

    def _read_output(self) -> None:
        assert self._process.stdout is not None
        with self._process.stdout as output:
            for line in output:
                self._last_lines.append(line.decode(errors="replace").strip()[:300])

    def _last_errors(self) -> str:
        lines = [*filter(None, self._last_lines.copy())]
        # vLLM marks every line of its tracebacks as an error.
        exceptions = dict.fromkeys(_EXCEPTION_PATTERN.findall("\n".join(lines)))
        errors = [*exceptions] or [line for line in lines if "error" in line.lower()]
        return "; ".join(errors[:_ERROR_LINES] or lines[-_ERROR_LINES:]) or "it printed nothing"


def _free_port() -> int:
    with socket.socket() as probe:
        probe.bind((HOST, 0))
        return int(probe.getsockname()[1])
