"""Starts a temporary Ray cluster or Redis server for a benchmark."""

from __future__ import annotations

import importlib.util
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tondo.app.cluster.lifecycle.service.ports import find_free_port
from tondo.app.errors import Unavailable
from tondo.app.installation.cluster import LOOPBACK_ONLY_ENV
from tondo.examples.bench.processes import HOST
from tondo.features.system.child_process import with_tondo_on_path
from tondo.features.system.ray_internals.start import start_private_ray

_OBJECT_STORE_BYTES = 200_000_000
_START_TIMEOUT_S = 30.0


def start_local_ray(cpus: int) -> None:
    """Starts a Ray cluster that lasts until ``ray.shutdown``. Call this before importing Ray."""
    os.environ.update(with_tondo_on_path(os.environ) | LOOPBACK_ONLY_ENV)
    start_private_ray(num_cpus=cpus, log_to_driver=False, object_store_memory=_OBJECT_STORE_BYTES)


def has_redis() -> bool:
    """Whether a Redis server and its client are installed."""
    return bool(shutil.which("redis-server") and importlib.util.find_spec("redis"))


@contextmanager
def run_redis(folder: Path) -> Iterator[str]:
    """Runs a Redis server without persistence, and yields its ``host:port``."""
    port = find_free_port()
    command = ["redis-server", "--bind", HOST, "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as server:
        try:
            deadline = time.monotonic() + _START_TIMEOUT_S
            while not _is_listening(port):
                if server.poll() is not None or time.monotonic() > deadline:
                    hint = f"To see the error, run: redis-server --bind {HOST} --port {port}"
                    raise Unavailable("the benchmark's Redis server did not start", hint)
                time.sleep(0.05)
            yield f"{HOST}:{port}"
        finally:
            server.kill()


def _is_listening(port: int) -> bool:
    with socket.socket() as connection:
        return connection.connect_ex((HOST, port)) == 0
