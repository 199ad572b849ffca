"""Children of a fork server are as isolated as new processes, and nothing outlives the parent."""

from __future__ import annotations

import os
import signal
import subprocess
import sys

import psutil
import pytest

from tondo.features.errors import DamagedData, Unfinished
from tondo.training.package.child import MAX_CHILD_BYTES, check_environment, run_in_subprocess
from tondo.training.package.fork_server import ForkServer
from tondo.training.package.operating_system import CAN_FORK

pytestmark = [pytest.mark.thorough, pytest.mark.skipif(not CAN_FORK, reason="needs fork")]


@pytest.fixture
def server():
    server = ForkServer()
    server.start(check_environment())
    yield server
    server.stop()


def evaluate(server: ForkServer, expression: str, **options) -> str:
    code = f"str({expression}).encode()"  # evaluated in child.py, which imports os and signal
    return run_in_subprocess("builtins:eval", code, server=server, **options).decode()


def test_each_call_has_a_new_limited_child(server: ForkServer) -> None:
    pid = int(evaluate(server, "os.getppid()"))
    assert psutil.Process(pid).ppid() == os.getpid()
    assert [evaluate(server, f"os.environ.setdefault('A', '{x}')") for x in "12"] == ["1", "2"]
    limit = "(r := __import__('resource')).getrlimit(r.RLIMIT_DATA)[0]"
    assert int(evaluate(server, limit)) == MAX_CHILD_BYTES
    for code, message in (("1 / 0", "division"), ("os.abort()", "crashed"), ("os._exit(7)", "7")):
        with pytest.raises(DamagedData, match=message):
            evaluate(server, code)
    assert int(evaluate(server, "os.getppid()")) == pid
    with pytest.raises(Unfinished):
        evaluate(server, "signal.pause()", timeout=0.1)
    assert not psutil.pid_exists(pid)


def test_a_new_process_replaces_a_dead_server(server: ForkServer) -> None:
    os.kill(int(evaluate(server, "os.getppid()")), signal.SIGKILL)
    assert int(evaluate(server, "os.getppid()")) == os.getpid()
    server.start(check_environment())
    assert int(evaluate(server, "os.getppid()")) != os.getpid()


def test_the_server_dies_with_a_killed_parent() -> None:
    code = "from tondo.training.package.validation import *; prepare_validation(); input('\\n')"
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen([sys.executable, "-c", code], env=check_environment(), **pipes) as parent:
        parent.stdout.readline()
        (process,) = psutil.Process(parent.pid).children()
        parent.kill()
    _, remaining = psutil.wait_procs([process], 10)
    assert all(each.status() == psutil.STATUS_ZOMBIE for each in remaining)
