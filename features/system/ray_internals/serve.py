"""Controls Serve's applications, its controller and the ports of its replicas."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Mapping
from contextlib import suppress
from traceback import walk_stack
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from ssl import SSLContext


_RECOVERY_TIMEOUT_S = 120.0
"""How long a restarted Serve controller waits for a replica that may be hanging."""


def keep_replicas_during_recovery() -> None:
    """Makes a restarted Serve controller wait for all replicas before it scales or reroutes.

    The controller calls this at startup. After a head is lost, replicas can take over a minute to
    answer the new one, although they still serve requests. Serve would remove their routes after
    10 s, and kill them after 30 s. HAProxy's own checks find dead replicas meanwhile.
    """
    from ray.serve._private import controller
    from ray.serve._private.deployment_state import DeploymentState, DeploymentStateManager

    controller.RECOVERING_LONG_POLL_BROADCAST_TIMEOUT_S = _RECOVERY_TIMEOUT_S
    deadline = time.monotonic() + _RECOVERY_TIMEOUT_S
    update = DeploymentStateManager.update
    check_startup = DeploymentState._check_startup_replicas
    scale = DeploymentState.scale_deployment_replicas

    def update_and_note_recovery(*arguments: Any, **options: Any) -> Any:
        nonlocal deadline
        if not (is_recovering := update(*arguments, **options)):
            deadline = 0.0
        return is_recovering

    def check_patiently(self: Any, original_state: Any, stop_on_slow: bool = False) -> Any:
        return check_startup(self, original_state, stop_on_slow and time.monotonic() > deadline)

    def scale_after_recovery(*arguments: Any, **options: Any) -> Any:
        # Until then, routes do not change, so a rolling update would stop the only routed replicas.
        return scale(*arguments, **options) if time.monotonic() > deadline else ([], None)

    DeploymentStateManager.update = update_and_note_recovery
    DeploymentState._check_startup_replicas = check_patiently
    DeploymentState.scale_deployment_replicas = scale_after_recovery


def bind_to_node_address() -> None:
    """Binds a starting replica's internal gRPC server to the node's address.

    The server unpickles what it receives, and would listen on all interfaces. Serve has no setting
    for that.
    """
    import ray
    from ray.serve._private import replica

    original_bind, node_ip = replica.add_port_to_grpc_server, ray.util.get_node_ip_address()

    def bind_to_node(server: object, address: str) -> int:
        return int(
            original_bind(
                server, address.replace("[::]", f"[{node_ip}]" if ":" in node_ip else node_ip)
            )
        )

    replica.add_port_to_grpc_server = bind_to_node


def split_replica_port(context: SSLContext | None) -> None:
    """Makes Serve's HTTP server listen on loopback, and with ``context`` on the node's address.

    Serve's own TLS options do not check the client's certificate, and would also slow down the
    requests from the same node.
    """
    import socket

    import ray
    from ray._common.network_utils import get_localhost_ip
    from ray.serve._private import http_util

    loopback, node_ip = get_localhost_ip(), ray.util.get_node_ip_address()

    async def start_server(app: Any, options: Any, **arguments: Any) -> Any:
        local_options = options.model_copy(update={"host": loopback})
        if node_ip == loopback or options.host in (loopback, "localhost"):
            return await http_util.start_asgi_http_server(app, local_options, **arguments)
        family = socket.AF_INET6 if ":" in node_ip else socket.AF_INET
        try:
            listener = socket.create_server((node_ip, options.port), family=family)
        except OSError as error:  # Serve then tries another port
            raise RuntimeError(f"cannot listen on {node_ip}:{options.port}") from error
        try:
            task, server = await http_util.start_asgi_http_server(app, local_options, **arguments)
        except RuntimeError:
            listener.close()
            raise
        listen = server.startup

        async def listen_on_both(sockets: list[socket.socket]) -> None:
            await listen(sockets)
            local_servers, server.config.ssl = server.servers, context
            await listen([listener])
            server.servers += local_servers

        server.startup = listen_on_both  # the task has not run yet
        return task, server

    # Patching a module would miss the proxy, whose class is pickled with a copy of its globals.
    for frame, _ in walk_stack(sys._getframe()):
        if "start_asgi_http_server" in frame.f_code.co_names:
            frame.f_globals["start_asgi_http_server"] = start_server
            return
    raise RuntimeError("this version of Serve opens its ports in a way that Tondo cannot secure")


def get_serve_applications() -> Mapping[str, Any]:
    """Returns the details of all Serve applications, keyed by name.

    The public ``serve.status`` omits routes and replicas. It is also too slow for polling, because
    it pickles the router class for every deployment.
    """
    from ray.serve.context import _get_global_client

    client = _get_global_client(raise_if_no_controller_running=False)
    return client.get_serve_details()["applications"] if client else {}


def allow_serve_calls_in_threads() -> None:
    """Lets several threads of this process build Serve's configurations at the same time.

    For each one, Serve registers its router's module with cloudpickle, and then unregisters it.
    When two threads overlap, the second would fail because the first has already done that.
    """
    from ray import cloudpickle

    unregister = cloudpickle.unregister_pickle_by_value

    def unregister_if_registered(module: object) -> None:
        with suppress(ValueError, KeyError):
            unregister(module)

    cloudpickle.unregister_pickle_by_value = unregister_if_registered


def serve_latency_buckets() -> list[float]:
    """Returns Serve's latency histogram buckets, which must match across processes."""
    from ray.serve._private.constants import REQUEST_LATENCY_BUCKETS_MS

    return list(REQUEST_LATENCY_BUCKETS_MS)


def wait_for_proxies() -> None:
    """Waits until HAProxy has all routes. The public API does this only in ``serve.run``."""
    from ray.serve.context import _get_global_client

    _get_global_client().wait_for_proxies_serving()


def with_fixed_version(deployment: Any) -> Any:
    """Pins a deployment's version, so that Serve retains its replicas when the route changes."""
    return deployment.options(version="own", _internal=True)


def delete_application(name: str) -> None:
    """Starts deleting a Serve application. The public API blocks until its requests finish."""
    from ray import serve

    serve.delete(name, _blocking=False)


def per_node_limit(count: int) -> dict[str, float]:
    """Returns a new resource request, of which any node can satisfy ``count`` at a time.

    Serve's ``max_replicas_per_node`` also counts old replicas, which must then stop before new ones
    can start.
    """
    from ray._raylet import IMPLICIT_RESOURCE_PREFIX  # type: ignore[attr-defined]

    return {f"{IMPLICIT_RESOURCE_PREFIX}{os.urandom(6).hex()}": 1 / count}
