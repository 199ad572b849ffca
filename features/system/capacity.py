"""Decides what work reserves on a cluster, and refuses work that would wait forever."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tondo.features.errors import BadInput, Unavailable

TaskOptions = Mapping[str, Any]
"""Ray's options for a task, such as ``num_cpus`` and ``label_selector``."""
GPU_TYPE_PREFIX = "accelerator_type:"
ANY_GPU_TYPE = f"{GPU_TYPE_PREFIX}any"
"""The resource of a node type that does not say which GPUs it has."""
_CPU_STEP = 0.05
_ROUNDING = 1e-6
_MAX_SLOTS = 1_000_000
_DEFAULT_QUERY_BYTES = 1_000_000_000


@dataclass(frozen=True, slots=True)
class Node:
    """The resources and labels of ``count`` equal nodes. Replicas never release what they hold."""

    resources: Mapping[str, float]
    labels: Mapping[str, str] = field(default_factory=dict)
    held: Mapping[str, float] = field(default_factory=dict)
    count: int = 1

    def spare(self, name: str) -> float:
        """Returns the amount of a resource that replicas leave to other work."""
        return self.resources.get(name, 0) - self.held.get(name, 0)

    def slots(self, options: TaskOptions) -> int:
        """Returns how many such tasks would fit if nothing else ran."""
        for name, value in (options.get("label_selector") or {}).items():
            if (self.labels.get(name) == value.removeprefix("!")) == value.startswith("!"):
                return 0
        ratios = [
            self.resources.get(name, 0) / amount
            for name, amount in requested_amounts(options).items()
            if not (name.startswith(GPU_TYPE_PREFIX) and ANY_GPU_TYPE in self.resources)
        ]
        return self.count * int(min([*ratios, _MAX_SLOTS]) + _ROUNDING)


@dataclass(frozen=True, slots=True)
class Capacity:
    """A cluster's current nodes, and those that it can add.

    Attributes:
        nodes: The live nodes.
        node_types: The autoscaler's node types at their maximum counts, or None if unknown.
    """

    nodes: Sequence[Node]
    node_types: Sequence[Node] | None = ()

    @property
    def may_grow(self) -> bool:
        """Whether more nodes may join."""
        return self.node_types is None or bool(self.node_types)

    def fit(self, subject: str, options: TaskOptions, count: int = 1) -> dict[str, Any]:
        """Returns the options with which ``count`` tasks can run at the same time.

        If only the CPUs of replicas are in the way, and no node can be added, the tasks reserve the
        remaining CPUs. Raises BadInput or Unavailable if they could never start.
        """
        if self.node_types is None:
            return dict(options)
        live_slots, cpus = _count_slots(self.nodes, options), options.get("num_cpus", 0)
        new_slots = max(0, _count_slots(self.node_types, options) - live_slots)
        if live_slots + new_slots < count:
            if not _count_slots([*self.nodes, *self.node_types], {"num_cpus": _CPU_STEP}):
                raise Unavailable(
                    f"{subject} cannot start, because no node offers CPUs",
                    "Start a worker node. To list the nodes, run: ray status",
                )
            raise self._too_large(subject, options, count, live_slots + new_slots)
        if not cpus:
            return dict(options)
        slots = [(node.slots(options), node.spare("CPU")) for node in self.nodes]
        smaller_amounts = (round(n * _CPU_STEP, 2) for n in range(int(cpus / _CPU_STEP), 0, -1))
        for amount in (cpus, *smaller_amounts):
            spare_slots = sum(min(limit, int(spare / amount + _ROUNDING)) for limit, spare in slots)
            if spare_slots + new_slots >= count:
                return {**options, "num_cpus": amount}
        raise Unavailable(
            f"{subject} cannot start, because replicas hold the CPUs that it needs",
            "Add a worker node, or lower serving.replicas or serving.replica_cpus.",
        )

    def query_options(self, free_cpus: float, memory: float | None = None) -> dict[str, Any]:
        """Returns the options of a task that adapts to its resources: half of a node's.

        It takes no more CPUs than the average node has free, so as not to wait for long trainings.
        """
        nodes = [node for node in self.nodes if node.spare("CPU") >= 1] or [
            node for node in self.nodes if node.spare("CPU") >= _CPU_STEP
        ]
        if not nodes:
            return {"num_cpus": 1, "memory": int(memory or _DEFAULT_QUERY_BYTES)}
        sizes = [node.spare("memory") for node in nodes]
        memory = min(sizes) / 2 if memory is None else min(memory, max(sizes))
        cpus = max(node.spare("CPU") for node in nodes if node.spare("memory") >= memory) / 2
        return {"num_cpus": max(1, int(min(cpus, free_cpus / len(nodes)))), "memory": int(memory)}

    def _too_large(self, subject: str, options: TaskOptions, count: int, slots: int) -> BadInput:
        request = _format_amounts(requested_amounts(options))
        for name, value in (options.get("label_selector") or {}).items():
            request += f", the label {name}={value}"
        problem = f"{request}, which no node has"
        if slots:
            problem = f"{count} workers with {request} each, but the cluster has room for {slots}"
        nodes = (*self.nodes, *(self.node_types or ()))
        capacities = "; ".join(sorted({_format_amounts(node.resources) for node in nodes}))
        return BadInput(
            f"{subject} requires {problem}",
            f"Node capacities: {capacities}. Request fewer resources, or add nodes that have them.",
        )


def requested_amounts(options: TaskOptions) -> dict[str, float]:
    """Converts task options to amounts of Ray resources."""
    amounts = {
        "CPU": options.get("num_cpus"),
        "GPU": options.get("num_gpus"),
        "memory": options.get("memory"),
        **(options.get("resources") or {}),
    }
    if gpu_type := options.get("accelerator_type"):
        amounts[f"{GPU_TYPE_PREFIX}{gpu_type}"] = 0.001  # the amount that Ray requests
    return {name: amount for name, amount in amounts.items() if amount}


def parse_node_types(config: Mapping[str, Any]) -> list[Node]:
    """Returns the worker types in a Ray cluster file. Amounts that it omits may be of any size."""
    if config.get("provider", {}).get("type") == "local":  # its machines always run
        return []
    node_types = []
    for name, spec in config.get("available_node_types", {}).items():
        default = 0 if name == config.get("head_node_type") else config.get("max_workers", 1)
        declared = spec.get("resources") or {}
        unknown = ["memory", *(() if "CPU" in declared else ("CPU", "GPU"))]
        resources = dict.fromkeys(unknown, math.inf) | declared
        if resources.get("GPU") and not any(key.startswith(GPU_TYPE_PREFIX) for key in resources):
            resources[ANY_GPU_TYPE] = 1
        if count := spec.get("max_workers", default):
            node_types.append(Node(resources, spec.get("labels") or {}, count=count))
    return node_types


def _count_slots(nodes: Iterable[Node], options: TaskOptions) -> int:
    return sum(node.slots(options) for node in nodes)


def _format_amounts(amounts: Mapping[str, float]) -> str:
    cpus, gpus, memory = (amounts.get(name, 0) for name in ("CPU", "GPU", "memory"))
    text = f"{cpus:g} CPU{'' if cpus == 1 else 's'}"
    if gpus:
        text += f", {gpus:g} GPU{'' if gpus == 1 else 's'}"
        for name in amounts.keys() - {ANY_GPU_TYPE}:
            text += f" ({name.removeprefix(GPU_TYPE_PREFIX)})" * name.startswith(GPU_TYPE_PREFIX)
    return f"{text}, {memory / 1e9:.3g} GB" if 0 < memory < math.inf else text
