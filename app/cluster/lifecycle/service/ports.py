"""Checks that the platform's TCP ports are available."""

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
    """A port that the platform listens on, and the environment variable that configures it."""

    port: int
    purpose: str
    variable: str
    host: str = "127.0.0.1"


def required_ports(settings: Settings) -> tuple[RequiredPort, ...]:
    """Returns the fixed ports that the platform listens on."""
    serving_settings, host = settings.serving, settings.http.host
    haproxy_metrics = "TONDO_SERVING_HAPROXY_METRICS_PORT"
    haproxy_stats = "TONDO_SERVING_HAPROXY_STATS_PORT"
    grpc_port = RequiredPort(serving_settings.grpc_port, "gRPC", "TONDO_SERVING_GRPC_PORT", host)
    local_port = RequiredPort(settings.tls.local_port, "local calls", "TONDO_TLS_LOCAL_PORT")
    return (
        RequiredPort(settings.http.port, "predictions", "TONDO_HTTP_PORT", host),
        RequiredPort(settings.ray.port, "the Ray head", "TONDO_RAY_PORT"),
        RequiredPort(settings.dashboard.port, "the Ray dashboard", "TONDO_DASHBOARD_PORT"),
        RequiredPort(settings.metrics.port, "metrics", "TONDO_METRICS_PORT"),
        RequiredPort(serving_settings.haproxy_metrics_port, "HAProxy metrics", haproxy_metrics),
        RequiredPort(serving_settings.haproxy_stats_port, "HAProxy stats", haproxy_stats),
        *((grpc_port,) if serving_settings.grpc_port else ()),
        *((local_port,) if settings.serves_tls else ()),
    )


def check_ports(settings: Settings) -> None:
    """Raises Conflict if a required port is in use. The error identifies the process using it."""
    for required_port in required_ports(settings):
        if not is_port_free(required_port.port, required_port.host):
            raise Conflict(
                f"port {required_port.port}, for {required_port.purpose}, is in use by "
                f"{describe_port_owner(required_port.port)}",
                f"Stop that process, or choose another port: {required_port.variable}=…",
            )


def is_port_free(port: int, host: str = "127.0.0.1") -> bool:
    """Returns whether a port is available for listening."""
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


def find_free_port() -> int:
    """Returns a random unused port, without reserving it.

    The port is below the ephemeral range (32,768 and up), so the OS cannot assign it to an outgoing
    connection before the caller binds it.
    """
    while True:
        port = random.randrange(20_000, 32_768)
        if is_port_free(port):
            return port


def describe_port_owner(port: int) -> str:
    """Returns the name and pid of the process listening on a port, or a generic description."""
    try:
        listeners = [c for c in psutil.net_connections("tcp") if c.status == psutil.CONN_LISTEN]
    except psutil.Error:
        return "another process"
    pid = next((c.pid for c in listeners if c.pid and c.laddr and c.laddr.port == port), None)
    if pid is None:
        return "an unknown process"
    try:
        return f"{psutil.Process(pid).name()} (process {pid})"
    except psutil.Error:
        return f"process {pid}"
