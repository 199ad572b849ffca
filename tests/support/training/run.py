"""Runs trainings in the test's process."""

from __future__ import annotations

from collections.abc import Mapping
from pathlib import Path

from tests.support.training.learnable_flights import flights_plan, write_flights
from tondo.features.testing import ManualClock
from tondo.training.artifacts import LocalArtifacts
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import TrainingFrame
from tondo.training.gallery import MemoryGallery
from tondo.training.package import Package
from tondo.training.progress import Progress
from tondo.training.provenance import CodeState
from tondo.training.run import RunPorts, RunResult, run_model
from tondo.training.run_inputs import RunInputs
from tondo.training.trainers.xgboost import LocalTrainer

CODE = CodeState("c" * 64, "abc", dirty=False)


class Runner:
    """Runs models over one frame with embedded ports."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        path = write_flights(folder / "frame.parquet", 4_000)
        record = {"id": "set-1", "snapshots": {"lake.landings": 12}}
        self.frames: Mapping[str, TrainingFrame]
        self.frames = {"late": TrainingFrame(flights_plan(), (path,), record)}
        self.seen: list[Progress] = []
        self.ports = RunPorts(
            gallery=MemoryGallery(ManualClock(5)),
            artifacts=LocalArtifacts(folder / "artifacts"),
            trainer=LocalTrainer(),
            clock=ManualClock(5),
            report=self.seen.append,
        )

    def run(self, model: CanvasModel, run_id: str, champion: Package | None = None) -> RunResult:
        plans = {"late_request_only": flights_plan("late_request_only")}
        folder = self.folder / run_id
        inputs = RunInputs(run_id, self.frames, folder, CODE, plans, champion)
        return run_model(model, inputs, self.ports)
