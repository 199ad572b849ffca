"""A pytest plugin that starts the child processes of model checks by forking a warm one.

Every training and every import of a model is checked in a child, which spends most of its time on
imports. The forked child runs the same code under the same limits. Platforms, commands in processes
of their own, and checks with other timeouts or modules still start a new interpreter.
"""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterator

import pytest

from tests.support.paths import ROOT
from tondo.training.package import child

_CHECKS = (":_compare", ":_in_child", "xgboost:try_parameters")
_run_new_process = child._run


class _ForkServer:
    def __init__(self) -> None:
        self._process: subprocess.Popen[str] | None = None
        self._lock = threading.Lock()
        self._owner = self._identity()

    def run(self, command, environment, timeout):
        """Stands in for ``child._run``."""
        is_check = any(word.endswith(_CHECKS) for word in command)
        is_usual = timeout == child.CHILD_TIMEOUT_S and self._identity() == self._owner
        if not (is_check and is_usual and self._lock.acquire(blocking=False)):
            return _run_new_process(command, environment, timeout)
        try:
            return self._fork(command, environment)
        except BaseException:
            self.stop()  # or the late reply would answer the next request
            raise
        finally:
            self._lock.release()

    def stop(self) -> None:
        if self._process is not None:
            with self._process:
                os.killpg(self._process.pid, signal.SIGKILL)
            self._process = None

    @staticmethod
    def _identity():
        return os.getpid(), sys.executable, os.environ.get("PYTHONPATH")

    def _fork(self, command, environment):
        self._process = server = self._process or subprocess.Popen(
            [sys.executable, "-m", "tests.support.fork_server"],
            cwd=ROOT,
            env=environment,
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
            process_group=0,
        )
        _, _, code, *arguments = command
        with tempfile.NamedTemporaryFile() as output:
            request = {"code": code, "arguments": arguments, "environment": environment}
            request |= {"folder": os.getcwd(), "output": output.name}
            print(json.dumps(request), file=server.stdin, flush=True)
            status = int(server.stdout.readline())
            return subprocess.CompletedProcess(command, status, output.read())


@pytest.fixture(scope="session", autouse=True)
def _forked_checks() -> Iterator[None]:
    server = _ForkServer()
    with pytest.MonkeyPatch.context() as patch:
        if sys.platform == "linux":  # macOS's own libraries do not survive a fork
            patch.setattr(child, "_run", server.run)
        yield
    server.stop()
