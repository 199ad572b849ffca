"""A dataset for scikit-learn pipelines, and their packages."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.training.learnable_flights import flights_model, flights_plan, write_flights
from tondo.features.system.clock import SystemClock
from tondo.training import steps
from tondo.training.dataset import Dataset, TrainingFrame, make_dataset
from tondo.training.package import Package
from tondo.training.progress import ignore_progress
from tondo.training.steps import RunContext
from tondo.training.trainers.port import FittedModel
from tondo.training.trainers.xgboost import LocalTrainer

ROWS, MANY = 2_000, 10_000
LATE, COUNT, DISTANCE, EVENING, DEST = (
    "carrier_delay__mean_3h",
    "carrier_delay__flights_3h",
    "leg__distance",
    "leg__evening",
    "leg__dest",
)
NUMBERS = [LATE, COUNT, DISTANCE, EVENING]
MODEL = flights_model(ROWS)


@pytest.fixture(scope="module")
def dataset(tmp_path_factory: pytest.TempPathFactory) -> Dataset:
    """Rows with missing numbers and texts."""
    path = write_flights(tmp_path_factory.mktemp("frame") / "frame.parquet", ROWS)
    frame = TrainingFrame(flights_plan(), (path,), {"id": "set", "snapshots": {}})
    return make_dataset(MODEL, frame)


def packaged(folder: Path, dataset: Dataset, fitted: FittedModel) -> Package:
    """The package of a model."""
    frame = TrainingFrame(dataset.plan, (), {})
    context = RunContext(
        MODEL, frame, "run", folder, LocalTrainer(), SystemClock(), ignore_progress
    )
    return steps.assemble(context, dataset, fitted)
