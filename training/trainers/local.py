"""Chooses the trainer that runs in this process."""

from __future__ import annotations

from tondo.training.package.devices import CPU
from tondo.training.trainers.resumable import ResumableTrainer


def local_trainer(framework: str, device: str = CPU) -> ResumableTrainer:
    """Returns the in-process trainer for a framework, importing only that library."""
    if framework == "torch":
        from tondo.training.trainers.torch import TorchTrainer

        return TorchTrainer(device)
    if framework == "text":
        from tondo.training.trainers.text import TextTrainer

        return TextTrainer(device)
    if framework == "language":
        from tondo.training.language.trainer import LanguageTrainer

        return LanguageTrainer(device)
    if framework == "lightgbm":
        from tondo.training.trainers.lightgbm import LightGBMTrainer

        return LightGBMTrainer(device)
    from tondo.training.trainers.xgboost import LocalTrainer

    return LocalTrainer(device=device)
