"""Prepares and ends this process's connection to a cluster."""

from __future__ import annotations

import os
import sys
import threading
import time
from collections.abc import Mapping
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    pass


def mute_warnings() -> None:
    """Suppresses Ray's node warnings in this process's output.

    ``log_to_driver`` affects only worker output.
    """
    import ray

    ray._private.worker._worker_logs_enabled = False


def disconnect() -> None:
    """Stops the threads of Serve's handles, then disconnects this process from Ray.

    An autoscaling application's handles report their load in the background. Without a connection,
    their next call would start a new cluster. The public API can only stop all of Serve.
    """
    import ray

    _stop_handles()
    ray.shutdown()


def prevent_reconnect() -> None:
    """Prevents background threads from reconnecting to Ray while the process exits.

    Ray would connect to the most recently started local cluster, which may be the wrong one.
    """
    from ray._private import auto_init_hook

    auto_init_hook.enable_auto_connect = False
    _stop_handles()
    _pause_routers()


def _pause_routers(seconds: float = 10) -> None:
    """Keeps the thread of Serve's routers busy for the rest of the exit.

    It polls the controller even without handles. Once Ray has shut down, that ends the process
    with exit code 1.
    """
    router = sys.modules.get("ray.serve._private.router")
    if loop := router and router.SingletonThreadRouter._asyncio_loop:
        is_paused = threading.Event()
        loop.call_soon_threadsafe(is_paused.set)
        loop.call_soon_threadsafe(time.sleep, seconds)
        is_paused.wait(seconds)


def _stop_handles() -> None:
    context = sys.modules.get("ray.serve.context")
    if context is not None and context._global_client is not None:
        context._global_client.shutdown_cached_handles()


def hidden_namespace(namespace: str) -> str:
    """Adds the internal prefix that hides a namespace's jobs from the Ray dashboard."""
    return f"_ray_internal_{namespace}"


def refresh_auth_mode() -> None:
    """Applies ``RAY_AUTH_MODE=token`` and TLS if Ray was imported before their variables were set.

    Ray reads the mode on import, so a script that begins with ``import ray.data`` could otherwise
    not connect. ``ray.init`` reloads its settings in the same way when it starts a cluster.
    """
    raylet = sys.modules.get("ray._raylet")
    uses_tls = "RAY_USE_TLS" in os.environ
    if raylet is None or not (uses_tls or os.environ.get("RAY_AUTH_MODE") == "token"):
        return
    import ray  # waits if another thread is still importing it

    is_outdated = uses_tls or raylet.get_authentication_mode() != raylet.AuthenticationMode.TOKEN
    if is_outdated and not ray.is_initialized():
        raylet.Config.initialize("")
        raylet.AuthenticationTokenLoader.instance().reset_cache()


def refresh_loopback_mode(environment: Mapping[str, str]) -> None:
    """Stays on loopback if a cluster's variables say so, which Ray also reads only on import."""
    from ray._private import ray_constants

    if environment.get(ray_constants.ENABLE_RAY_CLUSTERS_ENV_VAR) == "0":
        ray_constants.ENABLE_RAY_CLUSTER = False
