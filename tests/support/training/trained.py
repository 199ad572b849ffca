"""Whole runs of training, without a registry on disk."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from tondo.features.testing import ManualClock
from tondo.training.artifacts import LocalArtifacts
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import TrainingFrame
from tondo.training.gallery import MemoryGallery
from tondo.training.package import Package
from tondo.training.package.validation import compare_samples
from tondo.training.provenance import CodeState
from tondo.training.run import RunPorts, RunResult, run_model
from tondo.training.run_inputs import RunInputs
from tondo.training.trainers.port import Trainer
from tondo.training.trainers.xgboost import LocalTrainer


@contextmanager
def tried_here() -> Iterator[None]:
    """Packages are tried in this process: most of the time of a short run is that of its child."""
    with (
        patch("tondo.training.run.validate_in_child", compare_samples),
        patch("tondo.training.run.prepare_validation"),
    ):
        yield


def trained(
    folder: Path,
    frame: TrainingFrame,
    model: CanvasModel,
    trainer: Trainer | None = None,
    champion: Package | None = None,
) -> RunResult:
    """A run that registers the version."""
    clock = ManualClock(5)
    store = LocalArtifacts(folder / "store")
    ports = RunPorts(MemoryGallery(clock), store, trainer or LocalTrainer(), clock)
    inputs = RunInputs(
        "run", {"late": frame}, folder / "run", CodeState("c" * 64), champion=champion
    )
    with tried_here():
        return run_model(model, inputs, ports)
