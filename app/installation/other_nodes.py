"""What the other nodes of a cluster need of a home, if each node has a disk of its own.

The home is on the machine of Ray's head. That machine publishes a few files through Ray, and
processes on other nodes keep copies of them at the same place on their own disk. A new machine that
replaces the head's begins with such copies too.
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

from tondo.app.access.keys import locked, write_private
from tondo.app.errors import Conflict
from tondo.app.installation.disks import is_shared
from tondo.app.installation.home import Home
from tondo.features.system.ray_internals import SharedValues, is_selected

_SHARED = SharedValues(b"tondo")
_CLUSTER, _LATEST = "cluster", "latest"
_POLL_S = 0.5
_HEAD = "node:__internal_head__"
"""What only the node of Ray's head has."""
_PRESENT = 0.001
"""The share of a node that something takes which only has to be there."""
_log = logging.getLogger("tondo.nodes")


def job_secret_file(home: Home) -> Path:
    """The secret with which jobs on any node authenticate to the control API, mode 0600."""
    return home.run / "job-secret"


def _published(home: Home) -> dict[str, Path]:
    """The files that other nodes read, by their names in Ray."""
    files = (home.cluster, home.keys, home.serving_state, job_secret_file(home))
    return {file.relative_to(home.root).as_posix(): file for file in files}


class Publisher:
    """Tells other nodes what has changed in the files of the home on this node."""

    def __init__(self, home: Home) -> None:
        self._files = _published(home)
        self._published: dict[str, tuple[int, int]] = {}
        self._telling = threading.Lock()

    def tell(self) -> None:
        """Publishes the files that have changed since the last call, if there are other nodes."""
        if claimed() is None:
            return
        with self._telling:
            changed = False
            for name, file in self._files.items():
                with suppress(FileNotFoundError):
                    stat = file.stat()
                    stamp = stat.st_mtime_ns, stat.st_size
                    if self._published.get(name) != stamp:
                        _SHARED.put(name, file.read_bytes())
                        self._published[name], changed = stamp, True
            if changed:
                _SHARED.put(_LATEST, repr(sorted(self._published.items())).encode())


class Follower:
    """Keeps this node's copies of the published files up to date."""

    def __init__(self, home: Home) -> None:
        self._files = _published(home)
        self._copied = home.copied
        self._latest = b""

    def look(self) -> None:
        """Writes what was published since the last call, unless this node has got the home."""
        if not self._copied.exists():
            return
        latest = _SHARED.get(_LATEST)
        if latest is None or latest == self._latest:
            return
        for name, file in self._files.items():
            content = _SHARED.get(name)
            if content is not None and (not file.exists() or file.read_bytes() != content):
                write_private(file, content.decode())
        self._latest = latest


def claim(cluster: str) -> None:
    """Tells other nodes that a platform is up, and the id of its cluster's record."""
    _SHARED.put(_CLUSTER, cluster.encode())


def disown() -> None:
    """Tells other nodes that the platform is down."""
    _SHARED.remove(_CLUSTER)


def claimed() -> str | None:
    """The id of the running platform's cluster; None if other nodes need nothing of its home."""
    cluster = _SHARED.get(_CLUSTER)
    return None if cluster is None else cluster.decode()


def without_home(home: Home) -> dict[str, str]:
    """The live nodes that do not share the disk of the home: their ids by their addresses."""
    if is_shared(home.root) or claimed() is None:
        return {}
    nodes = [node for node in _nodes() if node["Alive"]]
    near = {node["NodeManagerAddress"] for node in nodes if _HEAD in node["Resources"]}
    apart = [node for node in nodes if near and node["NodeManagerAddress"] not in near]
    return {node["NodeManagerAddress"]: node["NodeID"] for node in apart}


def beside(home: Home) -> dict[str, Any]:
    """Ray's options for what needs all of the home; none if every node has it."""
    is_everywhere = is_shared(home.root) or claimed() is None
    return {} if is_everywhere else {"resources": {_HEAD: _PRESENT}}


def kept_near(home: Home, options: Mapping[str, Any]) -> dict[str, Any]:
    """The options of a task that reads and writes files of the home.

    Raises Conflict if only nodes without these files have what it needs: it would wait for ever.
    """
    if not without_home(home):
        return dict(options)
    node = next(node for node in _nodes() if node["Alive"] and _HEAD in node["Resources"])
    kind = options.get("accelerator_type")
    needed = {"CPU": options.get("num_cpus", 1), "GPU": options.get("num_gpus", 0)}
    needed |= {"memory": options.get("memory", 0), f"accelerator_type:{kind}": kind and _PRESENT}
    lacking = [
        name for name, size in needed.items() if size and size > node["Resources"].get(name, 0)
    ]
    selector = options.get("label_selector", {})
    labels = [f"{n}={value}" for n, value in selector.items() if not is_selected(node, {n: value})]
    if lacking or labels:
        named = ", ".join(lacking + labels)
        raise Conflict(
            f"the machine with the files of the platform lacks {named}",
            "Use a larger one for Ray's head, or set TONDO_HOME to a folder that all nodes share.",
        )
    return {**options, **beside(home)}


def has_home(home: Home) -> bool:
    """Whether the home belongs on the disk of this process."""
    import ray

    return is_shared(home.root) or str(ray.util.get_node_ip_address()) in {
        node["NodeManagerAddress"] for node in _nodes() if _HEAD in node["Resources"]
    }


def bring_near(home: Home) -> None:
    """Copies the published files, unless this process reads the home itself."""
    if not _is_connected() or (cluster := claimed()) is None or is_shared(home.root):
        return
    with moving(home):
        if not (has_home(home) and _is_of(home, cluster)):
            home.copied.touch()
            Follower(home).look()


@contextmanager
def moving(home: Home) -> Iterator[None]:
    """Held by the one process that may change whose home is on this disk."""
    home.run.mkdir(parents=True, exist_ok=True)
    with locked(home.run / "copied.lock"):
        yield


def _is_of(home: Home, cluster: str) -> bool:
    """Whether this disk has the whole home of the platform that is up."""
    with suppress(OSError, ValueError, KeyError):
        recorded: str = orjson.loads(home.cluster.read_bytes())["id"]
        return recorded == cluster and not home.copied.exists()
    return False


def keep(
    work: Callable[[], object],
    every_s: float = _POLL_S,
    problem: str = "files of the home cannot be copied",
) -> None:
    """Does some work now, and again and again until the process ends.

    ``problem`` begins the warning if it fails.
    """

    def repeat() -> None:
        pause, warned = threading.Event(), ""
        while True:
            try:
                work()
                warned = ""
            except Exception as error:  # while Ray's head or the storage is away, say
                if warned != str(error):
                    warned = str(error)
                    _log.warning("%s: %s", problem, error)
            pause.wait(every_s)

    threading.Thread(target=repeat, name="tondo:nodes", daemon=True).start()


def _is_connected() -> bool:
    ray = sys.modules.get("ray")
    return ray is not None and bool(ray.is_initialized())


def _nodes() -> list[dict[str, Any]]:
    import ray

    return list(ray.nodes())
