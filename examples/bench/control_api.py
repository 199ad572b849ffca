"""Runs the control API in a process of its own, without Ray."""

from __future__ import annotations

import multiprocessing
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import psutil

from tondo.app.installation.compose import Platform, platform_at
from tondo.examples.bench.processes import HOST


@contextmanager
def run_control_api(platform: Platform) -> Iterator[tuple[str, psutil.Process]]:
    """Yields the API's URL and its process."""
    with socket.create_server((HOST, 0)) as listener:
        # A fresh interpreter, so that its memory is that of a server alone.
        process = multiprocessing.get_context("spawn").Process(
            target=_serve, args=(platform.home.root, listener), daemon=True
        )
        process.start()
        try:
            yield f"http://{HOST}:{listener.getsockname()[1]}", psutil.Process(process.pid)
        finally:
            process.terminate()
            process.join()


def _serve(home: Path, listener: socket.socket) -> None:
    import uvicorn

    from tondo.app.api.application import build_app

    server = uvicorn.Server(uvicorn.Config(build_app(platform_at(home)), log_level="warning"))
    server.run(sockets=[listener])
