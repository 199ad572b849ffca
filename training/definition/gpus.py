"""Refuses a model's GPU requests if nothing in its training would use them."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextvars import ContextVar
from dataclasses import replace
from typing import TYPE_CHECKING, Any

from tondo.training.package.devices import CPU, GpuRefused
from tondo.training.trainers.port import LazyTrainer, Trainer

if TYPE_CHECKING:
    from tondo.training.canvas import CanvasModel
    from tondo.training.steps import RunContext

STEP_HAS_GPU = ContextVar("tondo_step_has_gpu", default=False)
"""Whether a GPU is reserved for the running step's own process."""


def check_gpu_requests(model: CanvasModel) -> None:
    """Raises GpuRefused if the built-in steps or trainers would leave a GPU idle."""
    for step, resources in model.step_resources.items():
        if not resources.gpus or getattr(model, step) is not None:
            continue
        if step != "train":
            raise GpuRefused(
                f"{model.family}: the built-in {step} step cannot use a GPU",
                f"Remove gpus and gpu_type from step_resources[{step!r}].",
            )
        if resources.gpus > 1 or model.resources.workers != 1:
            raise GpuRefused(
                f"{model.family}: the built-in train step can use only one GPU of its own, and "
                "none if it has several workers",
                "Remove gpus and gpu_type from step_resources['train'], and give each worker a "
                "GPU: resources=Resources(workers=2, gpus=1).",
            )
    if (count := model.resources.gpus) > 1:
        raise GpuRefused(
            f"{model.family} requests {count:g} GPUs per worker, but a worker uses only one",
            f"Use more workers instead: resources=Resources(workers={round(count)}, gpus=1).",
        )


def call_step(
    step: str,
    function: Callable[..., Any],
    context: RunContext,
    inputs: Sequence[Any],
    *,
    has_gpu: bool = False,
) -> Any:
    """Calls a step's function. ``has_gpu`` tells whether this process has a GPU reserved.

    Raises GpuRefused if the train step bypassed the trainer that the GPUs were requested for.
    """
    trainer, is_trainer_used = context.trainer, False

    def use_trainer() -> Trainer:
        nonlocal is_trainer_used
        is_trainer_used = True
        return trainer

    needs_trainer = step == "train" and context.model.resources.gpus and not has_gpu
    if needs_trainer:
        context = replace(context, trainer=LazyTrainer(use_trainer))
    token = STEP_HAS_GPU.set(has_gpu)
    try:
        output = function(context, *inputs)
    finally:
        STEP_HAS_GPU.reset(token)
    if needs_trainer and not is_trainer_used:
        raise GpuRefused(
            f"{context.model.family} requests a GPU for the trainer's workers, but its train step "
            "does not use the trainer",
            "Remove gpus and gpu_type from resources. If the step's own code uses a GPU, add "
            "step_resources={'train': Resources(gpus=1)}.",
        )
    return output


def without_train_resources(model: CanvasModel) -> CanvasModel:
    """Drops the requests of a train step that an import or a compression replaces."""
    return replace(
        model,
        resources=replace(model.resources, gpus=0, gpu_type=""),
        step_resources={step: r for step, r in model.step_resources.items() if step != "train"},
    )


def on_cpu(model: CanvasModel) -> CanvasModel:
    """Returns a model that trains on the CPU, whatever its resources and parameters request."""
    devices = {name: CPU for name in ("device", "device_type") if name in model.parameters}
    parameters = {name: value for name, value in model.parameters.items() if name not in devices}
    if model.train is not None:  # a custom step may look its device up
        parameters |= devices
    return replace(without_train_resources(model), parameters=parameters)
