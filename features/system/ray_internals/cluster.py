"""Reads and writes the cluster's shared state: nodes, actors, small values and metrics."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    pass


def draining_node_ids() -> frozenset[str]:
    """Returns the nodes that are being drained, which ``ray.nodes`` lists as alive."""
    from ray._private.state import state

    return frozenset(state.get_draining_nodes())


def matches_selector(node: Mapping[str, Any], selector: Mapping[str, str]) -> bool:
    """Whether a node matches a Ray label selector.

    With the public API, the only way to find out is to schedule work.
    """
    from ray._raylet import node_labels_match_selector  # type: ignore[attr-defined]

    return bool(node_labels_match_selector(node["Labels"], dict(selector)))


def is_draining(node_id: str) -> bool:
    """Whether a node is being drained before removal.

    ``ray.train.get_preemption_info`` needs an extra process per training run, which takes seconds
    to start, and all workers must call it together.
    """
    return node_id in draining_node_ids()


def detached_actor_resources() -> list[tuple[str, dict[str, float]]]:
    """Returns the node ID and the reserved resources of each detached actor, such as a replica.

    The public state API needs the dashboard, which jobs and other nodes may not reach.
    """
    import ray
    from ray.core.generated.gcs_pb2 import ActorTableData

    table = ray._private.state.state._connect_and_get_accessor().get_actor_table(None, "ALIVE")
    actors = (actor for actor in map(ActorTableData.FromString, table) if actor.is_detached)
    return [(actor.node_id.hex(), dict(actor.required_resources)) for actor in actors]


@dataclass(frozen=True, slots=True)
class SharedValues:
    """A cluster-wide store for small values, backed by Ray's internal key-value store.

    The public alternative is an actor, which needs an extra process and is lost if its node fails.
    """

    namespace: bytes

    def get(self, name: str) -> bytes | None:
        """Returns the value for a name, or None if it is not set."""
        value: bytes | None = _internal_kv()._internal_kv_get(
            name.encode(), namespace=self.namespace
        )
        return value

    def put(self, name: str, value: bytes) -> None:
        """Stores a value, replacing any existing one."""
        _internal_kv()._internal_kv_put(name.encode(), value, namespace=self.namespace)

    def remove(self, name: str) -> None:
        """Deletes the named value if it exists."""
        _internal_kv()._internal_kv_del(name.encode(), namespace=self.namespace)

    def names(self, prefix: str) -> list[str]:
        """Returns all names that start with ``prefix``."""
        names = _internal_kv()._internal_kv_list(prefix.encode(), namespace=self.namespace)
        return [name.decode() for name in names]


def _internal_kv() -> Any:
    from ray.experimental import internal_kv

    return internal_kv


def observe_all(histogram: Any, values: Iterable[float], tags: dict[str, str]) -> None:
    """Adds values to a histogram. ``observe`` would merge and check the tags again for each."""
    if not histogram._discard_metric:
        histogram._validate_tags(tags := histogram._get_final_tags(tags))
        for value in values:
            histogram._metric.record(value, tags)


def kill_job_supervisor(job_id: str) -> None:
    """Ends an actor that Ray left behind for a failed job. Its name would block the id forever.

    Does nothing unless this process is connected to the cluster.
    """
    import ray
    from ray.dashboard.modules.job.common import (
        JOB_ACTOR_NAME_TEMPLATE,
        SUPERVISOR_ACTOR_RAY_NAMESPACE,
    )

    if ray.is_initialized():
        name = JOB_ACTOR_NAME_TEMPLATE.format(job_id=job_id)
        with suppress(ValueError):
            ray.kill(ray.get_actor(name, SUPERVISOR_ACTOR_RAY_NAMESPACE))
