"""Redis helpers shared by the online store and the event log.

A deletion removes a key from memory only. The append-only file (AOF) and the snapshot (RDB) keep it
until Redis rewrites them, so an erasure has to request that and wait for it. Managed servers do
not allow that, and often deny INFO and CONFIG as well, so nothing may depend on those commands.

A full Redis refuses a script only if its first write could use memory. Scripts that must work then,
such as those that delete data, begin with a write that changes nothing, usually ``PERSIST``.
"""

from __future__ import annotations

import threading
import time
from typing import Any

import redis
from redis.exceptions import NoPermissionError

from tondo.features.errors import Unavailable

PERMISSION_HINT = "Allow this command and Tondo's keys in the ACL of the Redis user."
FILES_NOT_REWRITTEN = (
    "Redis's own files, if it has any: erased data remains until the server rewrites them, "
    "because it does not allow INFO, CONFIG GET, BGREWRITEAOF or BGSAVE"
)
RECONNECT_ERRORS = (redis.ConnectionError, redis.ReadOnlyError)
"""After a managed failover, the address leads to the new primary, but open connections do not."""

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


def read_info(server: Any, section: str) -> dict[str, Any]:
    """Returns a section of INFO, which is empty if the server does not allow that."""
    return _unless_forbidden(server.info, section)


def read_config(server: Any, name: str) -> dict[str, str]:
    """Returns a setting by its name, or nothing if the server does not allow CONFIG GET."""
    return _unless_forbidden(server.config_get, name)


def is_in_cluster(server: Any) -> bool:
    """Whether a server belongs to a Redis Cluster."""
    try:
        info = read_info(server, "cluster")
        if not info:
            server.cluster("slots")  # only a cluster answers
    except redis.ResponseError:
        return False
    return bool(info.get("cluster_enabled", True))


def find_single_server_problem(url: str, password: str, timeout_s: float) -> tuple[str, str] | None:
    """Returns a problem and a hint, unless ``url`` is a single server that keeps all its keys."""
    try:
        with redis.Redis.from_url(url, password=password, socket_timeout=timeout_s) as server:
            server.ping()
            if str(read_info(server, "memory").get("maxmemory_policy")).startswith("allkeys"):
                return "evicts keys when it is full", "Set its maxmemory-policy to noeviction."
            return ("is a Cluster", "Use a single server.") if is_in_cluster(server) else None
    except redis.RedisError as error:
        return f"cannot be reached: {error}", "Check its address, user and password."


def rewrite_persistence_files(client: redis.Redis) -> bool:
    """Rewrites Redis's AOF and RDB files. Returns False if a managed server does not allow it.

    This can be slow because Redis writes the entire dataset. Raises Unavailable if a rewrite fails.
    Errors from redis-py propagate.
    """
    has_aof = read_info(client, "persistence").get("aof_enabled")
    if has_aof is None:
        return False
    snapshot_schedule = read_config(client, "save").get("save")
    is_managed = snapshot_schedule is None
    try:
        if has_aof:
            _run_job(client, "aof_rewrite", "aof_last_bgrewrite_status", client.bgrewriteaof)
        if snapshot_schedule:
            _run_job(client, "rdb_bgsave", "rdb_last_bgsave_status", client.bgsave)
    except redis.ResponseError as error:
        # On a server of their own, users can grant a missing permission.
        if is_unknown_command(error) or (is_managed and isinstance(error, NoPermissionError)):
            return False
        raise
    return not is_managed


def rewrite_replica_files(replica: redis.Redis, primary: redis.Redis) -> bool:
    """Like ``rewrite_persistence_files``, once a replica has all of its primary's deletions."""
    target = read_info(primary, "replication")
    if "master_replid" not in target:
        return False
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
    return rewrite_persistence_files(replica)


def is_unknown_command(error: redis.ResponseError) -> bool:
    """Whether the error reports an unknown command, such as CONFIG on a managed server."""
    return str(error).lower().startswith(("unknown command", "unknown subcommand"))


def _unless_forbidden(command: Any, argument: str) -> dict[str, Any]:
    try:
        return dict(command(argument))
    except redis.ResponseError as error:
        if is_unknown_command(error) or isinstance(error, NoPermissionError):
            return {}
        raise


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
