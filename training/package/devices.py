"""The devices that models run on, and the error for a GPU that would not be used."""

from __future__ import annotations

from tondo.features.errors import BadInput

CPU, GPU = "cpu", "cuda"


class GpuRefused(BadInput):
    """A GPU was requested, but the model, its library or the machine cannot use one."""


def training_refusal(problem: str, remedy: str) -> GpuRefused:
    """Returns the error for a library that cannot train on a GPU in this process."""
    return GpuRefused(
        f"a GPU was requested, but {problem}",
        f"{remedy} To train on the CPU, remove gpus and gpu_type from the model's Resources, and "
        "any device from its parameters.",
    )


def serving_refusal(problem: str, remedy: str = "") -> GpuRefused:
    """Returns the error for a model that cannot be served on its deployment's GPU."""
    return GpuRefused(
        f"the deployment requests a GPU, but {problem}",
        f"{remedy} To serve on the CPU, remove gpus and gpu_type from the deployment.".lstrip(),
    )
