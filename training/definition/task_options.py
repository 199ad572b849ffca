"""Converts a model's resource requests to Ray's terms."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from tondo.training.canvas import Resources


def task_options(resources: Resources) -> dict[str, Any]:
    """Converts resources to Ray task options."""
    options: dict[str, Any] = {"num_cpus": resources.cpus, "num_gpus": resources.gpus}
    options |= {"memory": resources.memory} if resources.memory else {}
    options |= {"accelerator_type": resources.gpu_type} if resources.gpu_type else {}
    return options | ({"label_selector": resources.labels} if resources.labels else {})


def minimum_workers(workers: int | tuple[int, int]) -> int:
    """Returns the number of workers without which a training cannot start."""
    return max(1, workers[0] if isinstance(workers, tuple) else workers)
