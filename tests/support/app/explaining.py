"""A model with logged predictions to explain."""

from __future__ import annotations

from tests.support.logged import logged
from tests.support.training.learnable_flights import START
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.features.testing import ManualClock
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import RespondingVersion, ScoreResult
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.training.gallery import ModelVersion
from tondo.training.package import Package
from tondo.training.package.samples import to_serving_rows

FAMILY, ROWS = "flights.late", 30
TABLE = table_name(FAMILY)


def served(package: Package, changed: float = 0.0) -> Platform:
    """An installation with a version that answered the rows of its samples."""
    platform = Platform(load_settings(None), ManualClock(START))
    platform.artifacts().put(package.path)
    with platform.gallery_writer("test") as gallery:
        gallery.create(ModelVersion(FAMILY, package.digest, "late"))
    samples, answer = package.samples().slice(0, ROWS), package.manifest.answer
    scores = package.open_runtime().predict(package.prepare_table(samples)) + changed
    version = RespondingVersion(FAMILY, 1, answers=answer.dtype)
    predictions, values = answer.to_json(scores), to_serving_rows(package.plan, samples)
    shape, count = request_shape(package.plan), len(package.plan.outputs)
    entries = []
    for first in range(0, ROWS, 2):
        both = slice(first, first + 2)
        served = [
            Served(list(row), ["value"] * count, ["none"] * count, {}, START)
            for row in values[both]
        ]
        served = ServedBlock.from_rows(served)
        scored = ScoreResult(predictions[both], served, compute_degradation(shape.outputs, served))
        asked = [dict.fromkeys((*package.plan.key_columns, *package.plan.request_columns))] * 2
        entries.append(PredictionEntry(f"r{first // 2}", version, shape, asked, START, scored, 1))
    LakePredictions(platform.lake()).append(TABLE, logged(*entries), "batch")
    return platform
