"""Checks that a scikit-learn estimator will use the GPU that was requested for it."""

from __future__ import annotations

from typing import Any

from tondo.training.definition.gpus import STEP_HAS_GPU
from tondo.training.package.devices import CPU, training_refusal
from tondo.training.trainers.local import local_trainer

_BOOSTING_LIBRARIES = ("xgboost", "lightgbm")


def check_estimator_device(estimator: Any) -> None:
    """Raises GpuRefused if an estimator would train on the CPU although a GPU was requested.

    Estimators of unknown libraries are trusted to use the step's GPU.
    """
    try:
        nested = list(estimator.get_params().values())
    except AttributeError:  # a custom estimator need not follow scikit-learn's conventions
        nested = []
    may_use_gpu = False
    for part in (estimator, *(value for value in nested if hasattr(value, "fit"))):
        library = type(part).__module__.partition(".")[0]
        if library in _BOOSTING_LIBRARIES:
            may_use_gpu |= local_trainer(library).select_device(part.get_params()) != CPU
        else:
            may_use_gpu |= library != "sklearn"
    if STEP_HAS_GPU.get() and not may_use_gpu:
        raise training_refusal(
            f"this {type(estimator).__name__} trains only on the CPU",
            "Use an estimator that supports GPUs, such as XGBClassifier(device='cuda').",
        )
