"""A stream on a cluster that grows and shrinks: ``python -m tests.support.app.nodes OUT``.

One node, then three, then two, because the raylet of one is killed; events come in all the time.
The settings are variables. The file OUT gets as JSON what was seen of the workers: after each
change how many each node had, and how many processes had the same partition open until then; and
what they said in the end.
"""

from __future__ import annotations

import json
import os
import signal
import sys
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Any

import psutil
import ray
from ray import _raylet
from ray.cluster_utils import Cluster

from tests.support.app.installation import assert_eventually, wait_until
from tests.support.features.pings import ping, ping_view, published
from tests.support.ports import free_port
from tondo.actors.control.loop import start_control
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import resource_from_definition
from tondo.app.cluster.lifecycle.service.loop.on_ray import build_plane
from tondo.app.installation.actor_names import stream_actor_name
from tondo.app.installation.cluster import LOOPBACK_ONLY_ENV, NAMESPACE, write_cluster
from tondo.app.installation.cluster import Cluster as Record
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.version import RELEASE
from tondo.features.online.provenance import Version
from tondo.features.online.view_ids import view_id
from tondo.features.system.ray_internals.start import disable_usage_reports

PARTITIONS = 3
VIEW = ping_view(PARTITIONS)
VERSION = Version(view_id(VIEW), 1, 0, PARTITIONS, 0)

_SESSION = "session_nodes"
_PATIENCE = 400.0
_BATCH = 20
_AGENTS = (
    _raylet.DASHBOARD_AGENT_LISTEN_PORT_NAME,
    _raylet.METRICS_AGENT_PORT_NAME,
    _raylet.METRICS_EXPORT_PORT_NAME,
)


def settings_of(folder: Path, redis: str) -> dict[str, str]:
    """The variables of an installation for several nodes, whose workers are always busy."""
    return LOOPBACK_ONLY_ENV | {
        "TONDO_HOME": str(folder / "home"),
        "TONDO_ONLINE_STORE": "redis",
        "TONDO_ONLINE_REDIS_URL": redis,
        "TONDO_ONLINE_DEADLINE_S": "60",
        "TONDO_STREAM_LOG": "redis",
        "TONDO_STREAM_REDIS_URL": redis,
        "TONDO_STREAM_LOG_TIMEOUT_S": "60",
        "TONDO_STREAM_CHECKPOINT_DIR": str(folder / "disk"),
        "TONDO_STREAM_FLUSH_S": "0.2",
        "TONDO_STREAM_LAND_S": "3",
        "TONDO_STREAM_SNAPSHOT_S": "1",
        "TONDO_CONTROL_INTERVAL_S": "0.5",
        "TONDO_LAKE_MAINTAIN_S": "0",
        "RAY_worker_maximum_startup_concurrency": "4",
        "RAY_worker_niceness": "0",
    }


class Nodes:
    """A Ray cluster of nodes on this machine, of which any but the first can be killed."""

    def __init__(self, folder: Path) -> None:
        os.environ["RAY_TMPDIR"] = str(folder)
        self._session = folder / "ray" / _SESSION
        self._session.mkdir(parents=True)
        # Without what the dashboard needs, the agents of a node are small.
        ray._private.utils.get_dashboard_dependency_error = lambda: ImportError("not wanted")
        head = {"include_dashboard": False, "no_monitor": True, "include_log_monitor": False,
                "session_name": _SESSION}  # fmt: skip
        disable_usage_reports()
        self._cluster = Cluster(initialize_head=True, head_node_args=head | self._node())
        self.address = str(self._cluster.address)

    def add(self, **options: Any) -> Any:
        """One more node."""
        return self._cluster.add_node(**self._node() | options)

    def kill(self, node: Any) -> None:
        """Kill -9 for the raylet of a node; whatever runs there notices that by itself."""
        (raylet,) = node.all_processes["raylet"]
        os.kill(raylet.process.pid, signal.SIGKILL)

    def _node(self) -> dict[str, Any]:
        """A raylet gives up if its agents have not named their ports in 15 s: nobody needs them."""
        node = ray.NodeID.from_random().hex()
        for agent in _AGENTS:
            _raylet.persist_port(str(self._session), node, agent, -1)
        return {
            "node_ip_address": "127.0.0.1",
            "num_cpus": 0,
            "object_store_memory": 80_000_000,
            "runtime_env_agent_port": free_port(),
            "env_vars": {"RAY_OVERRIDE_NODE_ID_FOR_TESTING": node},
        }


class Watch:
    """Sends events to all partitions and looks at who reads them."""

    def __init__(self, platform: Platform) -> None:
        self._disk = Path(platform.settings.stream.checkpoint_dir)
        self._log = platform.event_log("pings", PARTITIONS)
        self._most = 0

    def settle(self, nodes: int) -> dict[str, Any]:
        """What was seen until the workers were spread over so many nodes, and all read on."""
        self._most = 0
        even = [len(range(node, PARTITIONS, nodes)) for node in range(nodes)]
        wait_until(lambda: self._spread() == even, _PATIENCE, f"{even} workers on the nodes")
        return {"workers": even, "most": self._most}

    def finish(self) -> list[dict[str, Any]]:
        """What the workers say once all events are online and in the lake."""
        return [self._finished(partition) for partition in range(PARTITIONS)]

    def _finished(self, partition: int) -> dict[str, Any]:
        name, end = stream_actor_name("pings", partition), self._log.end(partition)
        assert_eventually(lambda: _answer(name, "catch_up", end, 0), _PATIENCE, f"{name} reads on")
        assert_eventually(lambda: _answer(name, "land"), _PATIENCE, f"{name} lands")
        return dict(_answer(name, "stats"))

    def _spread(self) -> list[int]:
        """How many workers each node has, the most first; nothing while one does not answer."""
        for partition in range(PARTITIONS):
            start = self._log.end(partition)
            self._log.append(partition, [ping(partition, start + i) for i in range(_BATCH)])
        holders = _holders(self._disk)
        self._most = max([self._most, *holders.values()])
        told = [_answer(stream_actor_name("pings", p), "stats") for p in range(PARTITIONS)]
        _say(*((one and (one["node"][:4], one.get("offset"), one["last_failure"])) for one in told))
        if set(holders.values()) != {1} or not all(one and one.get("offset") for one in told):
            return []
        return sorted(Counter(one["node"] for one in told).values(), reverse=True)


def _answer(name: str, method: str, *given: Any) -> Any:
    """What a worker says, or None while it moves."""
    try:
        call = getattr(ray.get_actor(name, namespace=NAMESPACE), method)
        return ray.get(call.options(max_task_retries=0).remote(*given), timeout=60)
    except ValueError, ray.exceptions.RayError:
        return None


def _holders(disk: Path) -> Counter[str]:
    """How many processes have each partition's checkpoint open."""
    found = Counter[str]()
    for process in psutil.process_iter():
        with suppress(psutil.Error, OSError):
            files = {Path(file.path) for file in process.open_files()}
            found.update(f.parent.name for f in files if f.name == "data.mdb" and disk in f.parents)
    return found


def _say(*words: Any) -> None:
    """For whoever looks into a failure."""
    print(*words, file=sys.stderr, flush=True)


@contextmanager
def _running(platform: Platform, address: str) -> Iterator[None]:
    """What ``tondo up --address`` starts, but for Serve."""
    home, settings = platform.home, platform.settings
    ray.init(address=address, namespace=NAMESPACE, log_to_driver=False)
    home.run.mkdir(parents=True, exist_ok=True)
    told = settings.model_dump(mode="json")
    write_cluster(home.cluster, Record("nodes", address, "", str(home.root), told))
    plane = partial(build_plane, str(home.root))
    start_control(plane, RELEASE, interval_s=settings.control.interval_s)
    try:
        yield
    finally:
        home.cluster.unlink()
        ray.shutdown()


def main(out: Path) -> None:
    """The whole story."""
    platform = Platform(load_settings())
    with platform.catalog_writer("a test") as catalog:
        catalog.write(
            [Put(resource_from_definition(one), 0) for one in (VIEW.entity, VIEW.source, VIEW)]
        )
    published(platform.online(), VERSION)
    with tempfile.TemporaryDirectory(prefix="tondo-ray-", ignore_cleanup_errors=True) as short:
        nodes, watch = Nodes(Path(short)), Watch(platform)
        with _running(platform, nodes.address):
            seen = [watch.settle(1)]
            first, _ = nodes.add(), nodes.add()
            seen.append(watch.settle(3))
            nodes.kill(first)
            seen.append(watch.settle(2))
            told = watch.finish()
    out.write_text(json.dumps({"seen": seen, "told": told}))


if __name__ == "__main__":
    main(Path(sys.argv[1]))
