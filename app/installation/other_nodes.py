"""Replicates essential home files to nodes that do not share the home's disk.

The home lives on the Ray head node, which publishes a few files through Ray. Other nodes copy them
to the same paths on their own disks. A replacement head node also starts from these copies.
"""

from __future__ import annotations

import ast
import logging
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import orjson

from tondo.app.access.keys import exclusive_file_lock
from tondo.app.installation.disks import is_shared
from tondo.app.installation.home import Home
from tondo.features.system.files import atomic_write, unique_temp_path
from tondo.features.system.ray_internals.cluster import SharedValues

_SHARED = SharedValues(b"tondo")
_CLUSTER_KEY, _VERSION_KEY = "cluster", "latest"
"""``latest`` lists the published files, each with a signature that changes with its content."""
_POLL_INTERVAL_S = 0.5
_GATEWAY_CONFIG = "llm/gateway.yaml"
_GATEWAY_PATTERNS = (
    *(_GATEWAY_CONFIG, "llm/keys.json", "llm/hosted.json"),
    *("llm/readers.json", "llm/pseudonym.key"),
    *("llm/prompts/*/*.json", "llm/prompts/*/labels"),
)
HEAD_RESOURCE = "node:__internal_head__"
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
        home.services,
        home.serving_state,
        home.freshness,
        home.pending_erasures,
        job_secret_file(home),
        *_gateway_files(home),
    )
    return {file.relative_to(home.root).as_posix(): file for file in files}


def _gateway_files(home: Home) -> list[Path]:
    return [file for pattern in _GATEWAY_PATTERNS for file in home.root.glob(pattern)]


def _parse_signatures(version: bytes | None) -> dict[str, tuple[int, ...]]:
    return dict(ast.literal_eval(version.decode())) if version else {}


class HomePublisher:
    """Publishes changed home files to the other nodes."""

    def __init__(self, home: Home) -> None:
        self._home = home

    def tell(self) -> None:
        """Publishes the files that have changed, if there are other nodes and this is no copy."""
        if announced_cluster_id() is None or self._home.copied.exists():
            return
        # Without the lock, a slower process could publish a revoked key again.
        with exclusive_file_lock(self._home.run / "publish.lock"):
            files, signatures = _replicated_files(self._home), {}
            for name, file in files.items():
                with suppress(FileNotFoundError):
                    stat = file.stat()
                    signatures[name] = stat.st_mtime_ns, stat.st_size, stat.st_ino
            version = repr(sorted(signatures.items())).encode()
            if version == (old_version := _SHARED.get(_VERSION_KEY)):
                return
            for name, _ in signatures.items() - _parse_signatures(old_version).items():
                with suppress(FileNotFoundError):
                    _SHARED.put(name, files[name].read_bytes())
            _SHARED.put(_VERSION_KEY, version)


class HomeFollower:
    """Keeps this node's copies of the published files up to date."""

    def __init__(self, home: Home) -> None:
        self._home = home
        self._latest_version: bytes | None = None

    def poll(self) -> None:
        """Copies newly published files, unless this node now owns the home."""
        if self._home.copied.exists() and _SHARED.get(_VERSION_KEY) != self._latest_version:
            with home_ownership_lock(self._home):
                if self._home.copied.exists():
                    self._latest_version = _copy_published_files(self._home)


def _copy_published_files(home: Home) -> bytes | None:
    """Updates the copies under the ownership lock, and returns their version.

    The marker file holds that version, so that the node's processes fetch each change only once.
    """
    version = _SHARED.get(_VERSION_KEY)
    signatures, old_signatures = map(_parse_signatures, (version, home.copied.read_bytes()))
    for name, signature in signatures.items():  # by name: a prompt's versions before its labels
        file = home.root / name
        if signature != old_signatures.get(name) or not file.exists():
            _write_copy(file, _SHARED.get(name))
    if signatures != old_signatures and _GATEWAY_CONFIG in signatures:
        for file in {*_gateway_files(home)} - {home.root / name for name in signatures}:
            file.unlink()
            with suppress(OSError):  # an empty folder would hide a shared prompt of that name
                file.parent.rmdir()
    _write_copy(home.copied, version)
    return version


def _write_copy(file: Path, content: bytes | None) -> None:
    if content is not None and (not file.exists() or file.read_bytes() != content):
        file.parent.mkdir(parents=True, exist_ok=True, mode=0o700)
        with atomic_write(file, unique_temp_path(file), sync=True, private=True) as temporary_path:
            temporary_path.write_bytes(content)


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
    if not is_home_replicated(home):
        return {}
    nodes = [node for node in _nodes() if node["Alive"]]
    head_addresses = {
        node["NodeManagerAddress"] for node in nodes if HEAD_RESOURCE in node["Resources"]
    }
    workers = [
        node
        for node in nodes
        if head_addresses and node["NodeManagerAddress"] not in head_addresses
    ]
    return {node["NodeManagerAddress"]: node["NodeID"] for node in workers}


def is_home_replicated(home: Home) -> bool:
    """Returns whether other nodes, including those that join later, have only copies."""
    return not is_shared(home.root) and announced_cluster_id() is not None


def home_placement(home: Home) -> dict[str, Any]:
    """Returns Ray options that pin a task to the head node, or {} if the home is shared."""
    return {"resources": {HEAD_RESOURCE: _PIN_AMOUNT}} if is_home_replicated(home) else {}


def has_home(home: Home) -> bool:
    """Returns whether this process is on the head node, or the home is on a shared disk."""
    import ray

    return is_shared(home.root) or str(ray.util.get_node_ip_address()) in {
        node["NodeManagerAddress"] for node in _nodes() if HEAD_RESOURCE in node["Resources"]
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
            _copy_published_files(home)


@contextmanager
def home_ownership_lock(home: Home) -> Iterator[None]:
    """Acquires the lock that guards whether this node's home is the primary or a copy."""
    home.make()
    home.run.mkdir(exist_ok=True)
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
