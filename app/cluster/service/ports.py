"""The ports that the platform needs, and the processes that hold them."""

from __future__ import annotations

import errno
import random
import socket
from dataclasses import dataclass

import psutil

from tondo.app.errors import Conflict
from tondo.app.installation.settings import Settings


@dataclass(frozen=True, slots=True)
class RequiredPort:
    """A port that ``up`` will listen on, its purpose, and the variable that changes it."""

    port: int
    purpose: str
    variable: str
    host: str = "127.0.0.1"


def required_ports(settings: Settings) -> tuple[RequiredPort, ...]:
    """The fixed ports of an installation."""
    serving, host = settings.serving, settings.http.host
    haproxy_metrics = "TONDO_SERVING_HAPROXY_METRICS_PORT", "0.0.0.0"
    haproxy_stats = "TONDO_SERVING_HAPROXY_STATS_PORT", "0.0.0.0"
    rpc = RequiredPort(serving.grpc_port, "gRPC", "TONDO_SERVING_GRPC_PORT", host)
    return (
        RequiredPort(settings.http.port, "predictions", "TONDO_HTTP_PORT", host),
        RequiredPort(settings.ray.port, "Ray's head", "TONDO_RAY_PORT"),
        RequiredPort(settings.dashboard.port, "the Ray dashboard", "TONDO_DASHBOARD_PORT"),
        RequiredPort(settings.metrics.port, "metrics", "TONDO_METRICS_PORT"),
        RequiredPort(serving.haproxy_metrics_port, "HAProxy's metrics", *haproxy_metrics),
        RequiredPort(serving.haproxy_stats_port, "HAProxy's stats", *haproxy_stats),
        *((rpc,) if serving.grpc_port else ()),
    )


def check_ports(settings: Settings) -> None:
    """Raises Conflict for the first needed port that is taken, naming the process."""
    for needed in required_ports(settings):
        if not is_free(needed.port, needed.host):
            raise Conflict(
                f"port {needed.port}, for {needed.purpose}, is in use by "
                f"{describe_port_owner(needed.port)}",
                f"Stop that process, or choose another port: {needed.variable}=…",
            )


def is_free(port: int, host: str = "127.0.0.1") -> bool:
    """Whether a process can listen on the port now."""
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        # A port with connections only in TIME_WAIT is free.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((host, port))
        except OSError as error:
            if error.errno not in (errno.EADDRINUSE, errno.EACCES):
                raise
            return False
    # Another process may listen on all addresses.
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        probe.settimeout(0.2)
        return probe.connect_ex(("127.0.0.1", port)) != 0


def free_port() -> int:
    """A port that was free a moment ago, for services that need no fixed port.

    It is below 32,768, because the system may give a higher port to an outgoing connection before
    the service listens on it.
    """
    while True:
        port = random.randrange(20_000, 32_768)
        if is_free(port):
            return port


def describe_port_owner(port: int) -> str:
    """Describes the process listening on a port, if this user can see it."""
    try:
        listening = [c for c in psutil.net_connections("tcp") if c.status == psutil.CONN_LISTEN]
    except psutil.Error:
        return "another process"
    pid = next((c.pid for c in listening if c.pid and c.laddr and c.laddr.port == port), None)
    if pid is None:
        return "a process that this user cannot see"
    try:
        return f"{psutil.Process(pid).name()} (process {pid})"
    except psutil.Error:
        return f"process {pid}"
