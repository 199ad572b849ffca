"""Replicates essential home files to nodes that do not share the home's disk.

The home lives on the Ray head node, which publishes a few files through Ray. Other nodes copy them
to the same paths on their own disks. A replacement head node also starts from these copies.
"""

from __future__ import annotations

import logging
import sys
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import orjson

from tondo.app.access.keys import exclusive_file_lock, write_private_file
from tondo.app.errors import Conflict
from tondo.app.installation.disks import is_shared
from tondo.app.installation.home import Home
from tondo.features.system.ray_internals import SharedValues, matches_selector

_SHARED = SharedValues(b"tondo")
_CLUSTER_KEY, _VERSION_KEY = "cluster", "latest"
_POLL_INTERVAL_S = 0.5
_HEAD_RESOURCE = "node:__internal_head__"
"""The Ray resource that only the head node has."""
_PIN_AMOUNT = 0.001
"""A nominal resource amount, used only to pin a task or actor to a node."""
_log = logging.getLogger("tondo.nodes")


def job_secret_file(home: Home) -> Path:
    """Returns the path of the secret that signs job tokens for the control API."""
    return home.run / "job-secret"


def _replicated_files(home: Home) -> dict[str, Path]:
    """Returns the files to replicate to other nodes, keyed by their path relative to the home."""
    files = (
        home.cluster,
        home.keys,
        home.installation_id,
        home.serving_state,
        home.pending_erasures,
        job_secret_file(home),
    )
    return {file.relative_to(home.root).as_posix(): file for file in files}


class HomePublisher:
    """Publishes changed home files to the other nodes."""

    def __init__(self, home: Home) -> None:
        self._files = _replicated_files(home)
        self._published_signatures: dict[str, tuple[int, int]] = {}
        self._lock = threading.Lock()

    def tell(self) -> None:
        """Publishes the files that have changed since the last call, if there are other nodes."""
        if announced_cluster_id() is None:
            return
        with self._lock:
            has_changed = False
            for name, file in self._files.items():
                with suppress(FileNotFoundError):
                    stat = file.stat()
                    signature = stat.st_mtime_ns, stat.st_size
                    if self._published_signatures.get(name) != signature:
                        _SHARED.put(name, file.read_bytes())
                        self._published_signatures[name], has_changed = signature, True
            if has_changed:
                _SHARED.put(_VERSION_KEY, repr(sorted(self._published_signatures.items())).encode())


class HomeFollower:
    """Keeps this node's copies of the published files up to date."""

    def __init__(self, home: Home) -> None:
        self._files = _replicated_files(home)
        self._copy_marker = home.copied
        self._latest_version = b""

    def poll(self) -> None:
        """Copies newly published files, unless this node now owns the home."""
        if not self._copy_marker.exists():
            return
        latest_version = _SHARED.get(_VERSION_KEY)
        if latest_version is None or latest_version == self._latest_version:
            return
        for name, file in self._files.items():
            content = _SHARED.get(name)
            if content is not None and (not file.exists() or file.read_bytes() != content):
                write_private_file(file, content.decode())
        self._latest_version = latest_version


def announce_cluster(cluster_id: str) -> None:
    """Announces to other nodes that the platform is up with the given cluster id."""
    _SHARED.put(_CLUSTER_KEY, cluster_id.encode())


def withdraw_cluster() -> None:
    """Removes the cluster announcement, signaling to other nodes that the platform is down."""
    _SHARED.remove(_CLUSTER_KEY)


def announced_cluster_id() -> str | None:
    """Returns the announced cluster id, or None if the home is not being replicated."""
    cluster_id = _SHARED.get(_CLUSTER_KEY)
    return None if cluster_id is None else cluster_id.decode()


def nodes_without_home(home: Home) -> dict[str, str]:
    """Maps the address of each live node that does not share the home to its node id."""
    if is_shared(home.root) or announced_cluster_id() is None:
        return {}
    nodes = [node for node in _nodes() if node["Alive"]]
    head_addresses = {
        node["NodeManagerAddress"] for node in nodes if _HEAD_RESOURCE in node["Resources"]
    }
    workers = [
        node
        for node in nodes
        if head_addresses and node["NodeManagerAddress"] not in head_addresses
    ]
    return {node["NodeManagerAddress"]: node["NodeID"] for node in workers}


def home_placement(home: Home) -> dict[str, Any]:
    """Returns Ray options that pin a task to the head node, or {} if the home is shared."""
    is_on_all_nodes = is_shared(home.root) or announced_cluster_id() is None
    return {} if is_on_all_nodes else {"resources": {_HEAD_RESOURCE: _PIN_AMOUNT}}


def pin_to_home(home: Home, options: Mapping[str, Any]) -> dict[str, Any]:
    """Returns task options that schedule the task on a node with access to the home.

    Raises Conflict if that node lacks the requested resources, since the task would never start.
    """
    if not nodes_without_home(home):
        return dict(options)
    node = next(node for node in _nodes() if node["Alive"] and _HEAD_RESOURCE in node["Resources"])
    accelerator = options.get("accelerator_type")
    required_resources = {"CPU": options.get("num_cpus", 1), "GPU": options.get("num_gpus", 0)}
    required_resources |= {
        "memory": options.get("memory", 0),
        f"accelerator_type:{accelerator}": accelerator and _PIN_AMOUNT,
    }
    missing_resources = [
        name
        for name, size in required_resources.items()
        if size and size > node["Resources"].get(name, 0)
    ]
    selector = options.get("label_selector", {})
    missing_labels = [
        f"{n}={value}" for n, value in selector.items() if not matches_selector(node, {n: value})
    ]
    if missing_resources or missing_labels:
        names = ", ".join(missing_resources + missing_labels)
        raise Conflict(
            "this task must run on the head node to access the platform's files, "
            f"but that node lacks {names}",
            "Use a larger head node, or set TONDO_HOME to a folder that all nodes share.",
        )
    return {**options, **home_placement(home)}


def has_home(home: Home) -> bool:
    """Returns whether this process is on the head node, or the home is on a shared disk."""
    import ray

    return is_shared(home.root) or str(ray.util.get_node_ip_address()) in {
        node["NodeManagerAddress"] for node in _nodes() if _HEAD_RESOURCE in node["Resources"]
    }


def sync_home(home: Home) -> None:
    """Updates this node's copy of the home. Does nothing if the home is local or shared."""
    if (
        not _is_connected()
        or (cluster_id := announced_cluster_id()) is None
        or is_shared(home.root)
    ):
        return
    with home_ownership_lock(home):
        if not (has_home(home) and _is_primary_home(home, cluster_id)):
            home.copied.touch()
            HomeFollower(home).poll()


@contextmanager
def home_ownership_lock(home: Home) -> Iterator[None]:
    """Acquires the lock that guards whether this node's home is the primary or a copy."""
    home.run.mkdir(parents=True, exist_ok=True)
    with exclusive_file_lock(home.run / "copied.lock"):
        yield


def _is_primary_home(home: Home, cluster_id: str) -> bool:
    """Returns whether this disk holds the given cluster's primary home."""
    with suppress(OSError, ValueError, KeyError):
        recorded_id: str = orjson.loads(home.cluster.read_bytes())["id"]
        return recorded_id == cluster_id and not home.copied.exists()
    return False


def run_periodically(
    callback: Callable[[], object],
    interval_s: float = _POLL_INTERVAL_S,
    error_prefix: str = "cannot copy files from the home directory",
) -> None:
    """Calls ``callback`` now and then every ``interval_s`` seconds, in a daemon thread.

    Failures are logged as warnings prefixed with ``error_prefix``.
    """

    def run_loop() -> None:
        sleep_event, last_error = threading.Event(), ""
        while True:
            try:
                callback()
                last_error = ""
            except Exception as error:  # for example, the Ray head or object storage is down
                if last_error != str(error):
                    last_error = str(error)
                    _log.warning("%s: %s", error_prefix, error)
            sleep_event.wait(interval_s)

    threading.Thread(target=run_loop, name="tondo:nodes", daemon=True).start()


def _is_connected() -> bool:
    ray = sys.modules.get("ray")
    return ray is not None and bool(ray.is_initialized())


def _nodes() -> list[dict[str, Any]]:
    import ray

    return list(ray.nodes())
