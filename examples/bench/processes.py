"""Runs servers and third-party engines in separate processes."""

from __future__ import annotations

import json
import os
import subprocess
import time
import urllib.error
import urllib.request
from collections.abc import Iterator, Sequence
from contextlib import contextmanager

import psutil

from tondo.app.errors import Unavailable
from tondo.examples.bench.report import Json

HOST = "127.0.0.1"
_START_TIMEOUT_S = 120.0
_NOT_READY_STATUSES = (404, 503)
"""Statuses returned while Ray Serve is starting or a replica is loading models."""


@contextmanager
def run_server(command: Sequence[str], url: str, **env_vars: str) -> Iterator[psutil.Process]:
    """Runs a server and waits until ``url`` responds. Raises Unavailable on failure.

    The server inherits this process's environment, except for Ray and Tondo variables.
    """
    base_env = {k: v for k, v in os.environ.items() if not k.startswith(("RAY_", "TONDO_"))}
    process = subprocess.Popen(
        command, env=base_env | env_vars, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL
    )
    try:
        deadline = time.monotonic() + _START_TIMEOUT_S
        while not _is_ready(url):
            if time.monotonic() > deadline or process.poll() is not None:
                hint = f"To see the error, run: {' '.join(command)}"
                raise Unavailable("a benchmark server did not start", hint)
            time.sleep(0.02)
        yield psutil.Process(process.pid)
    finally:
        process.terminate()
        try:
            process.wait(20)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()


def _is_ready(url: str) -> bool:
    """Checks whether the server is ready, even if it rejects the empty request."""
    try:
        urllib.request.urlopen(url, timeout=2).close()
    except urllib.error.HTTPError as error:
        return error.code not in _NOT_READY_STATUSES
    except OSError:
        return False
    return True


def process_tree(process: psutil.Process) -> list[psutil.Process]:
    """Returns a process and all its descendants."""
    return [process, *process.children(recursive=True)]


def run_engine(engine: str, command: Sequence[str]) -> Json:
    """Runs an external engine to completion and parses its last output line as JSON."""
    try:
        process = subprocess.run(command, capture_output=True, text=True)
    except OSError as error:
        raise Unavailable(f"cannot run {engine}: {error}", "Check that it is installed.") from None
    if process.returncode:
        reason = " ".join(process.stderr.strip().splitlines()[-2:]) or "no output"
        raise Unavailable(f"{engine} failed: {reason}", f"Run: {' '.join(command)}")
    result: Json = json.loads(process.stdout.splitlines()[-1])
    return result
