"""A TCP load balancer that follows the platform's health check, as a Kubernetes Service does."""

from __future__ import annotations

import socket
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.servers.process import ServerProcess
from tests.support.ports import free_port
from tondo.app.installation.cluster import haproxy_binary

_CONFIG = """
global
    nbthread 1
    maxconn 200
    stats socket {folder}/balancer.sock level admin
listen platform
    bind 127.0.0.1:{port}
    timeout connect 3s
    timeout check 10s
    timeout client 20m
    timeout server 20m
    retries 0
    option httpchk GET /-/healthz
    default-server check check-ssl verify none inter 2s rise 1 fall 3
"""


def remove_endpoint(folder: Path, address: str) -> None:
    """Sends no new connections to a server, as a Service does once its pod is terminating."""
    with socket.socket(socket.AF_UNIX) as admin:
        admin.connect(str(folder / "balancer.sock"))
        admin.sendall(f"disable server platform/{address}\n".encode())
        assert admin.recv(1_000).strip() == b""


@contextmanager
def load_balancer(folder: Path, servers: Sequence[str]) -> Iterator[str]:
    """Yields the URL of a balancer for these HTTPS servers. It never retries."""
    port, config = free_port(), folder / "balancer.cfg"
    lines = (f"    server {address} {address}\n" for address in servers)
    config.write_text(_CONFIG.format(port=port, folder=folder) + "".join(lines))

    def is_listening() -> bool:
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", port)) == 0

    process = ServerProcess(
        [str(haproxy_binary()), "-f", str(config)], folder / "balancer.log", folder
    )
    process.start(is_listening, 60)
    try:
        yield f"https://localhost:{port}"
    finally:
        process.kill()
