"""Balances stream workers (one per partition) across the cluster's nodes.

Also places the event writer. Both avoid control-only nodes, typically the Ray head, because no
actor can restart while the head is down.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from contextlib import suppress
from typing import Any

import ray

from tondo.app.data.streams.policy.placement import least_loaded_node, workers_to_move
from tondo.app.data.streams.results import AppendedEvents, StreamWorkerHealth
from tondo.app.data.streams.service.processors import current_node_id, start_worker
from tondo.app.installation.actor_names import (
    EVENT_WRITER_NAME,
    STREAM_ACTOR_PREFIX,
    stream_actor_name,
    stream_actor_names,
)
from tondo.app.installation.cluster import NAMESPACE, actor_names
from tondo.app.installation.settings import single_node_settings
from tondo.app.installation.stores.installation import Installation
from tondo.features.definitions.serial import to_data
from tondo.features.definitions.sources import Source
from tondo.features.system.ray_internals.cluster import draining_node_ids, matches_selector
from tondo.serving.capacity.node_pools import RESERVED_CPU, SERVING_NODE_SELECTOR

_CALL_TIMEOUT_S = 2.0
_HANDOVER_TIMEOUT_S = 30.0


def serving_nodes() -> list[str]:
    """Returns the IDs of the live nodes that may run replicas, and are not being drained."""
    nodes = {
        node["NodeID"]
        for node in ray.nodes()
        if node["Alive"]
        and (node["Resources"].get("CPU") or RESERVED_CPU in node["Resources"])
        and matches_selector(node, SERVING_NODE_SELECTOR)
    }
    return sorted(nodes - draining_node_ids())


def eligible_nodes() -> list[str]:
    """Returns the IDs of the serving nodes, falling back to all live nodes."""
    return serving_nodes() or sorted(node["NodeID"] for node in ray.nodes() if node["Alive"])


class StreamWorkers:
    """Starts, balances and stops stream workers, and tracks which node each is on."""

    def __init__(self, platform: Installation) -> None:
        self._platform = platform
        self._placements: dict[str, str] = {}
        self._sources: dict[str, object] = {}

    def refresh(self, sources: Iterable[Source]) -> None:
        """Tells stream workers to reload their source if its definition has changed."""
        current_sources = {
            name: to_data(source)
            for source in sources
            if source.stream
            for name in stream_actor_names(source)
        }
        for name in current_sources:
            if current_sources.get(name) != self._sources.get(name):
                # A missing worker reads the current source when it starts, and so does the
                # replacement of one from a release without this method.
                with suppress(ValueError, AttributeError):
                    ray.get_actor(name, namespace=NAMESPACE).refresh.remote()
        self._sources = dict(current_sources)

    def find_misplaced(self, names: Collection[str]) -> frozenset[str]:
        """Returns the names of the workers and event writer that should move to another node."""
        if len(ray.nodes()) < 2 or single_node_settings(self._platform.settings):
            return frozenset()
        nodes = eligible_nodes()
        workers = [name for name in names if name.startswith(f"{STREAM_ACTOR_PREFIX}:")]
        reported_nodes = call_workers(
            "node", [*workers, *({EVENT_WRITER_NAME} & set(names))], _CALL_TIMEOUT_S
        )
        is_misplaced = reported_nodes.pop(EVENT_WRITER_NAME, nodes[0]) not in nodes
        placements = {name: node for name, node in self._placements.items() if name in workers}
        self._placements = placements | reported_nodes
        excess_workers = workers_to_move(self._placements, nodes) & reported_nodes.keys()
        return excess_workers | {EVENT_WRITER_NAME} if is_misplaced else excess_workers

    def start(self, name: str) -> Any:
        """Starts a partition's worker on the least loaded node, unless it is running.

        With an embedded store, the worker is pinned to this process's node.
        """
        stream, _, partition = name.removeprefix(f"{STREAM_ACTOR_PREFIX}:").rpartition(":")
        local_node = current_node_id()
        is_pinned = bool(single_node_settings(self._platform.settings))
        node = local_node if is_pinned else least_loaded_node(self._placements, eligible_nodes())
        self._placements[name] = node
        return start_worker(self._platform, stream, int(partition), node=node, tied=is_pinned)

    def stop(self, name: str) -> None:
        """Tells a running worker to release its partition, then stops it permanently."""
        release_partitions([name])
        self._placements.pop(name, None)
        with suppress(ValueError):
            ray.kill(ray.get_actor(name, namespace=NAMESPACE), no_restart=True)


def release_partitions(names: Collection[str]) -> None:
    """Tells workers to save snapshots and release their partitions, subject to a timeout."""
    call_workers("stop", names, _HANDOVER_TIMEOUT_S)


def running_workers() -> list[str]:
    """Returns the names of the stream workers that are running or restarting."""
    return [name for name in actor_names(ray) if name.startswith(f"{STREAM_ACTOR_PREFIX}:")]


def worker_health(
    names: Collection[str], timeout_s: float = _CALL_TIMEOUT_S
) -> dict[str, StreamWorkerHealth]:
    """Returns health reports keyed by worker name, omitting workers that time out."""
    return call_workers("health", names, timeout_s)


def trace_events(result: AppendedEvents, traceparent: str) -> None:
    """Tells the workers to trace the appended events until they reach the online store."""
    for batch in result["partitions"]:
        with suppress(ValueError):  # the worker is not running
            name = stream_actor_name(result["stream"], batch["partition"])
            worker = ray.get_actor(name, namespace=NAMESPACE)
            worker.follow.remote(batch["offset"] + batch["events"], traceparent)


def call_workers(method: str, names: Collection[str], timeout_s: float) -> dict[str, Any]:
    """Calls a method on each worker. Returns results keyed by worker name, omitting timeouts."""
    calls = {}
    for name in names:
        with suppress(ValueError):
            actor = ray.get_actor(name, namespace=NAMESPACE)
            calls[getattr(actor, method).options(max_task_retries=0).remote()] = name
    finished_calls, _ = (
        ray.wait(list(calls), num_returns=len(calls), timeout=timeout_s) if calls else ([], [])
    )
    results = {}
    for call in finished_calls:
        with suppress(ray.exceptions.RayError):
            results[calls[call]] = ray.get(call)
    return results
