"""Redis helpers shared by the online store and the event log.

A deletion removes a key from memory only. The append-only file (AOF) and the snapshot (RDB) keep it
until Redis rewrites them, so an erasure has to request that and wait for it.
"""

from __future__ import annotations

import threading
import time
from typing import Any

import redis

from tondo.features.errors import Unavailable

_POLL_INTERVAL_S = 0.02
_REPLICATION_TIMEOUT_S = 30
_PERSISTENCE_HINT = (
    "Check Redis's disk space, and that this user can run BGREWRITEAOF, BGSAVE and INFO."
)
_TLS_HINTS = {
    "mismatch": "Use a host name or address that is in the server's certificate.",
    "CERTIFICATE_VERIFY_FAILED": "Add the server's certificate authority file to the "
    "URL: rediss://HOST:PORT/0?ssl_ca_certs=/PATH/ca.pem",
    "WRONG_VERSION_NUMBER": "Use redis:// instead of rediss://: this port does not support TLS.",
    "CERTIFICATE_REQUIRED": "Add a client certificate and its key to the URL: "
    "rediss://HOST:PORT/0?ssl_certfile=/PATH/client.pem&ssl_keyfile=/PATH/client.key",
    "Connection closed by server": "If this port requires TLS, use rediss:// instead of redis://.",
    "Connection reset by peer": "If this port requires TLS, use rediss:// instead of redis://.",
}


def tls_hint(error: Exception) -> str | None:
    """Returns a hint for fixing the URL after a TLS error, or None for other errors."""
    text = str(error)
    return next((hint for marker, hint in _TLS_HINTS.items() if marker in text), None)


def is_in_cluster(server: Any) -> bool:
    """Whether a server belongs to a Redis Cluster."""
    try:
        return bool(server.info("cluster").get("cluster_enabled"))
    except redis.ResponseError:  # the user lacks permission to run INFO
        return False


def rewrite_persistence_files(client: redis.Redis) -> None:
    """Rewrites Redis's AOF and RDB files and waits for completion.

    This can be slow because Redis writes the entire dataset. Raises Unavailable if a rewrite fails.
    Errors from redis-py propagate.
    """
    if client.info("persistence")["aof_enabled"]:
        _run_job(client, "aof_rewrite", "aof_last_bgrewrite_status", client.bgrewriteaof)
    try:
        if client.config_get("save").get("save"):
            _run_job(client, "rdb_bgsave", "rdb_last_bgsave_status", client.bgsave)
    except redis.ResponseError as error:
        if not is_unknown_command(
            error
        ):  # managed servers have neither; their snapshots are backups
            raise


def rewrite_replica_files(replica: redis.Redis, primary: redis.Redis) -> None:
    """Rewrites a replica's files once it has applied everything that its primary has deleted."""
    target = primary.info("replication")
    deadline = time.monotonic() + _REPLICATION_TIMEOUT_S
    while True:
        state = replica.info("replication")
        is_following = state["master_replid"] == target["master_replid"]
        if is_following and state["master_repl_offset"] >= target["master_repl_offset"]:
            break
        if time.monotonic() > deadline:
            raise Unavailable(
                "a Redis replica has not received the erasure",
                "Wait for it to catch up with its primary, then erase again.",
            )
        threading.Event().wait(_POLL_INTERVAL_S)
    rewrite_persistence_files(replica)


def is_unknown_command(error: redis.ResponseError) -> bool:
    """Whether the error reports an unknown command, such as CONFIG on a managed server."""
    return str(error).lower().startswith(("unknown command", "unknown subcommand"))


def _run_job(client: redis.Redis, job: str, status: str, start_job: Any) -> None:
    _wait_for_job(client, job)  # a job that is already running may still write what was deleted
    start_job()
    result = _wait_for_job(client, job)[status]
    if result != "ok":
        raise Unavailable(
            f"Redis could not rewrite its files: {status} is {result}", _PERSISTENCE_HINT
        )


def _wait_for_job(client: redis.Redis, job: str) -> dict[str, Any]:
    """Waits for a background job to finish and returns the ``INFO persistence`` fields."""
    sleep_event = threading.Event()
    while True:
        persistence_info: dict[str, Any] = client.info("persistence")
        if not (persistence_info[f"{job}_in_progress"] or persistence_info.get(f"{job}_scheduled")):
            return persistence_info
        sleep_event.wait(_POLL_INTERVAL_S)
