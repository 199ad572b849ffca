"""The environment variables that configure Ray Serve and its HAProxy."""

from __future__ import annotations

from collections.abc import Mapping

_CALLBACK_ENV_VAR = "RAY_SERVE_CONTROLLER_CALLBACK_IMPORT_PATH"
_BASE_ENV: Mapping[str, str] = {
    "RAY_SERVE_ENABLE_HA_PROXY": "1",
    "RAY_SERVE_THROUGHPUT_OPTIMIZED": "1",
    # The control actor and scripts call handles from threads without an event loop.
    "RAY_SERVE_RUN_ROUTER_IN_SEPARATE_LOOP": "1",
    # The default is 4 MB, which the desired state exceeds with about 1,600 views.
    "RAY_SERVE_REPLICA_GRPC_MAX_MESSAGE_LENGTH": str(2**31 - 1),
    "RAY_SERVE_HAPROXY_METRICS_ENABLED": "0",
    "RAY_worker_niceness": "0",
    # From Ray 2.61 on, metrics would need its token, which Prometheus does not have.
    "RAY_AUTH_SKIP_METRICS": "1",
    # Each round costs the same whether or not anything has changed. HAProxy does not wait for one
    # to avoid a dead replica.
    "RAY_SERVE_CONTROL_LOOP_INTERVAL_S": "0.25",
    "RAY_SERVE_METRICS_EXPORT_INTERVAL_MS": "1000",
    "RAY_SERVE_REQUEST_LATENCY_BUCKETS_MS": "0.25,0.5,0.75,1,1.5,2,3,5,7.5,10,20,50,100,1000",
    # Predictions bypass Serve's own request path (see serving/web/shell.py).
    "RAY_SERVE_HTTP_PROXY_CALLBACK_IMPORT_PATH": "tondo.serving.web.shell.ingress_middlewares",
    # The rules of HAProxy are in configs/haproxy.cfg.
    _CALLBACK_ENV_VAR: "tondo.serving.front_door.on_ray.prepare",
    "RAY_SERVE_HAPROXY_OBSERVE_ERROR_LIMIT": "1",
    # Every change of a replica replaces the process of HAProxy. The old one ends when its last
    # stream does: an answer of a language model may take an hour.
    "RAY_SERVE_HAPROXY_HARD_STOP_AFTER_S": "3600",
    "RAY_SERVE_HAPROXY_HEALTH_CHECK_INTER": "1s",
    "RAY_SERVE_HAPROXY_HEALTH_CHECK_FASTINTER": "100ms",
    "RAY_SERVE_HAPROXY_HEALTH_CHECK_DOWNINTER": "100ms",
    "RAY_SERVE_DIRECT_INGRESS_MIN_DRAINING_PERIOD_S": "2",
    # Serve replaces HAProxy if its manager answers slowly, and the new process has no routes at
    # first. HAProxy works without the manager, so long timeouts are better on a busy machine.
    "RAY_SERVE_PROXY_READY_CHECK_TIMEOUT_S": "60",
    "RAY_SERVE_PROXY_HEALTH_CHECK_TIMEOUT_S": "60",
    # Routes need a manager to change. Serve replaces one that has died after three checks.
    "RAY_SERVE_PROXY_HEALTH_CHECK_PERIOD_S": "2",
}

WITHOUT_HAPROXY_ENV: Mapping[str, str] = {
    "RAY_SERVE_ENABLE_HA_PROXY": "0",
    # Only HAProxy would use the replicas' own ports.
    "RAY_SERVE_ENABLE_DIRECT_INGRESS": "0",
}
"""Overrides that select Serve's own proxy. Serve does not check whether HAProxy is installed."""

TLS_ENV: Mapping[str, str] = {
    "RAY_SERVE_HTTP_PROXY_CALLBACK_IMPORT_PATH": "tondo.serving.front_door.on_ray.prepare_replica",
}
"""Overrides that keep the replicas' ports on loopback, or give them TLS between nodes."""

MULTI_NODE_ENV: Mapping[str, str] = {
    # A lost machine is noticed within fifteen seconds. Ray's own limits add up to a minute.
    "RAY_health_check_period_ms": "1000",
    "RAY_health_check_timeout_ms": "2000",
    "RAY_health_check_failure_threshold": "5",
    # So is a task that was running there. Ray allows one keepalive ping a minute.
    "RAY_grpc_client_keepalive_time_ms": "60000",
    "RAY_grpc_client_keepalive_timeout_ms": "20000",
    # How long the other nodes keep running without the head, until a new machine replaces it.
    "RAY_gcs_rpc_server_reconnect_timeout_s": "3600",
}
"""Additional environment variables for multi-node clusters."""


def observes_haproxy(environ: Mapping[str, str]) -> bool:
    """Whether these environment variables enable request counting at HAProxy.

    False for a cluster started by an earlier release, until Ray is restarted.
    """
    return environ.get(_CALLBACK_ENV_VAR) == _BASE_ENV[_CALLBACK_ENV_VAR]


def serve_environment(
    run: str,
    *,
    metrics_port: int = 9101,
    stats_port: int = 8404,
    ports: tuple[int, int] = (30000, 31000),
    fallback_ports: tuple[int, int] = (8500, 9500),
    threads: int = 0,
) -> dict[str, str]:
    """Returns the environment variables for the Ray head, Serve controller and replicas.

    Set them before the cluster starts. ``run`` is a directory for HAProxy's files. With 0
    ``threads``, each node chooses.

    ``fallback_ports`` (HTTP, gRPC) belong to the proxy that HAProxy uses when no replica is
    registered. Platforms on the same machine must use different ports, or they would receive each
    other's requests.
    """
    return {
        **_BASE_ENV,
        **({"RAY_SERVE_HAPROXY_NBTHREAD": str(threads)} if threads else {}),
        "RAY_SERVE_HAPROXY_METRICS_PORT": str(metrics_port),
        "RAY_SERVE_HAPROXY_STATS_PORT": str(stats_port),
        "RAY_SERVE_FALLBACK_PROXY_HTTP_PORT": str(fallback_ports[0]),
        "RAY_SERVE_FALLBACK_PROXY_GRPC_PORT": str(fallback_ports[1]),
        "RAY_SERVE_DIRECT_INGRESS_MIN_HTTP_PORT": str(ports[0]),
        "RAY_SERVE_DIRECT_INGRESS_MAX_HTTP_PORT": str(ports[1]),
        "RAY_SERVE_HAPROXY_CONFIG_FILE_LOC": f"{run}/haproxy.cfg",
        "RAY_SERVE_HAPROXY_SOCKET_PATH": f"{run}/admin.sock",
        "RAY_SERVE_HAPROXY_SERVER_STATE_BASE": run,
        "RAY_SERVE_HAPROXY_SERVER_STATE_FILE": f"{run}/server-state",
        "RAY_SERVE_HAPROXY_METRICS_SOCKET_PATH": f"{run}/metrics.sock",
    }
