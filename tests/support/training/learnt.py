"""Small models that are learnt step by step, without a registry."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.parquet as pq

from tests.support.training.learnable_flights import flights_model, flights_plan
from tondo.features.testing import ManualClock
from tondo.training import steps
from tondo.training.canvas import CanvasModel
from tondo.training.dataset import Dataset, TrainingFrame
from tondo.training.package import Package
from tondo.training.progress import ignore_progress
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel, Trainer
from tondo.training.trainers.xgboost import LocalTrainer


@dataclass(frozen=True)
class Learnt:
    """What the steps of a run gave."""

    model: CanvasModel
    context: RunContext
    dataset: Dataset
    fitted: FittedModel
    package: Package


def learnt(folder: Path, rows: pa.Table, trainer: Trainer | None = None, **changes: Any) -> Learnt:
    """A model of these flights."""
    folder.mkdir(parents=True, exist_ok=True)
    pq.write_table(rows, folder / "frame.parquet")
    frame = TrainingFrame(flights_plan(), (folder / "frame.parquet",), {})
    model = flights_model(rows.num_rows, **{"metric": "", "rounds": 10, **changes})
    ports = trainer or LocalTrainer(), ManualClock(0), ignore_progress
    context = RunContext(model, frame, "run", folder, *ports)
    dataset = steps.prepare(context)
    fitted = steps.train(context, dataset)
    package = steps.assemble(context, dataset, fitted)
    return Learnt(model, context, dataset, fitted, package)
