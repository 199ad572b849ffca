"""Rejects unschedulable runs, which would otherwise wait for resources forever."""

from __future__ import annotations

from tondo.features.system.capacity import Capacity
from tondo.training.canvas import CanvasModel
from tondo.training.definition.task_options import minimum_workers, task_options


def check_schedulable(model: CanvasModel, capacity: Capacity) -> None:
    """Raises BadInput or Unavailable if the cluster can never run one of the model's steps."""
    for step, resources in model.step_resources.items():
        capacity.fit(f"{model.family}: the step {step}", task_options(resources))
    if model.resources.gpus or "train" not in model.step_resources:
        count = 1 if model.train else minimum_workers(model.resources.workers)
        capacity.fit(f"{model.family}: the step train", task_options(model.resources), count)
