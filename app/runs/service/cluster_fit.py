"""Rejects unschedulable runs, which would otherwise wait for resources forever."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

from tondo.app.errors import BadInput
from tondo.training.canvas import SPOT_LABEL, CanvasModel, Resources

_GPU_TYPE_PREFIX = "accelerator_type:"


@dataclass(frozen=True, slots=True)
class NodeCapacity:
    """A node's Ray resources and labels."""

    resources: Mapping[str, float]
    labels: Mapping[str, str] = field(default_factory=dict)

    def can_fit(self, request: Resources) -> bool:
        """Returns whether the node's total capacity satisfies a resource request."""
        amounts = {"CPU": request.cpus, "GPU": request.gpus, "memory": request.memory}
        amounts |= {f"{_GPU_TYPE_PREFIX}{request.gpu_type}": 0.001} if request.gpu_type else {}
        is_spot = self.labels.get(SPOT_LABEL) == "true"
        return request.spot in (None, is_spot) and all(
            self.resources.get(name, 0) >= amount for name, amount in amounts.items()
        )

    def text(self) -> str:
        """Describes the node's resources."""
        gpu_types = [
            name.removeprefix(_GPU_TYPE_PREFIX)
            for name in self.resources
            if _GPU_TYPE_PREFIX in name
        ]
        capacity = Resources(
            cpus=int(self.resources.get("CPU", 0)),
            gpus=self.resources.get("GPU", 0),
            gpu_type=gpu_types[0] if gpu_types and self.resources.get("GPU") else "",
            memory=int(self.resources.get("memory", 0)),
            spot=True if self.labels.get(SPOT_LABEL) == "true" else None,
        )
        return _format_resources(capacity)


def check_schedulable(model: CanvasModel, nodes: Sequence[NodeCapacity]) -> None:
    """Raises BadInput if a step requests more resources than any node provides."""
    requirements = [*{"train": model.resources, **model.step_resources}.items()]
    if model.resources.gpus:  # the workers need theirs even if the step has its own resources
        requirements.append(("train", model.resources))
    for step, resources in requirements:
        if not any(node.can_fit(resources) for node in nodes):
            capacities = "; ".join(sorted({node.text() for node in nodes}))
            alternative = "" if resources.gpus else ", or use --local"
            raise BadInput(
                f"{model.family}: the step {step} requires {_format_resources(resources)}, "
                "which no node has",
                f"Node capacities: {capacities}. Request fewer resources{alternative}.",
            )


def live_nodes(ray: Any) -> list[NodeCapacity]:
    """Returns the live nodes of the connected Ray cluster."""
    return [
        NodeCapacity(node["Resources"], node.get("Labels") or {})
        for node in ray.nodes()
        if node["Alive"]
    ]


def _format_resources(resources: Resources) -> str:
    parts = [f"{resources.cpus} CPU{'' if resources.cpus == 1 else 's'}"]
    if resources.gpus:
        kind = f" ({resources.gpu_type})" if resources.gpu_type else ""
        parts.append(f"{resources.gpus:g} GPU{'' if resources.gpus == 1 else 's'}{kind}")
    parts += [f"{resources.memory / 1e9:.3g} GB"] if resources.memory else []
    parts += (
        ["a spot node" if resources.spot else "a non-spot node"]
        if resources.spot is not None
        else []
    )
    return ", ".join(parts)
