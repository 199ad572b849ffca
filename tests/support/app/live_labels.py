"""A shop whose model has a delayed label, with prediction logs that tests write themselves."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from tests.support.training.learnable_flights import START
from tests.unit.conftest import DEPLOYMENT, PROJECT, create_table, times
from tondo.app.catalog.changes import Put
from tondo.app.catalog.deployment_status import (
    CANARY,
    RolloutProgress,
    VersionCandidate,
    status_from_progress,
)
from tondo.app.catalog.experiment_status import (
    RUNNING,
    current_experiment_state,
    to_experiment_status,
)
from tondo.app.catalog.resources import make
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.durations import DAY
from tondo.features.testing import ManualClock

FAMILY = "shop.fraud"
CHURN = 'f.Label(payments, f.count() == 0, within=f.days(60), on="card")'
_DEFINITIONS = """
from tondo import features as f

card = f.Entity("card", key="card")
payments = f.Source(
    "payments",
    table="lake.payments",
    event_time="paid_at",
    schema={{"card": str, "amount": float, "paid_at": "time", "id": str, "seen_at": "time"}},
    {options}
)
spending = f.FeatureView(
    "spending", entity=card, source=payments, features={{"amount": {feature}}}
)
fraud = f.FeatureService("fraud", [spending])
"""
_MODEL = """
from definitions import payments
from tondo import features as f
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    family="shop.fraud",
    service="fraud",
    spine=Spine(payments, {spine}),
    split=RollingSplit(f.days(100), f.days(21), f.days(21)),
    rounds=3,
    {options}
)
"""


def write_shop(
    folder: Path,
    spine: str = f"every=f.days(7), label={CHURN}",
    source: str = "",
    model: str = "",
    feature: str = 'f.last(f.col("amount"))',
) -> Path:
    """Writes the project, with these arguments for its spine, source and model."""
    (folder / "models" / "fraud").mkdir(parents=True, exist_ok=True)
    (folder / "definitions.py").write_text(_DEFINITIONS.format(options=source, feature=feature))
    (folder / "models" / "fraud" / "model.py").write_text(_MODEL.format(spine=spine, options=model))
    (folder / "project.yaml").write_text(PROJECT)
    (folder / "deployment.yaml").write_text(DEPLOYMENT)
    return folder


def open_shop(tondo: Any, folder: Path, day: int, payments: pa.Table) -> Platform:
    """Applies the project, stores its payments, and sets the clock to a day after ``START``."""
    result = tondo("apply", folder, "--yes")
    assert result.code == 0, result.err
    platform = Platform(load_settings(None), ManualClock(START + day * DAY))
    create_table(platform.lake(), "lake.payments", payments)
    return platform


def payment_rows(cards: Any, at: Any, **columns: Any) -> pa.Table:
    """Returns payments of 1 that are known when they happen, unless ``columns`` say otherwise."""
    defaults = {
        "card": [f"c{card}" for card in cards],
        "amount": np.ones(len(at)),
        "paid_at": times(at),
        "id": [f"r{index}" for index in range(len(at))],
        "seen_at": times(at),
    }
    return pa.table(defaults | columns)


def returning_payments(cards: Any, last_day: int) -> pa.Table:
    """The cards pay on day 45. Another one pays daily, so that the data reaches ``last_day``."""
    days = np.r_[np.full(len(cards), 45), np.arange(-5, last_day + 1)]
    return payment_rows(np.r_[cards, np.full(last_day + 6, -1)], START + days * DAY)


def log_rows(cards: Any, at: Any, **columns: Any) -> pa.Table:
    """Returns one logged prediction per card and time."""
    count = len(at)
    defaults = {"service": "fraud", "version": 1, "arm": "current", "request": "{}"}
    defaults |= {"prediction": 0.5, "latency_us": 1_000, "degradation": 0, "row": 0}
    return pa.table(
        {
            **{name: [value] * count for name, value in defaults.items()},
            "request_id": [f"r{index}" for index in range(count)],
            "entities": [json.dumps({"card": f"c{card}"}) for card in cards],
            "at": times(at),
            **columns,
        }
    )


def store_log(platform: Platform, cards: Any, at: Any, **columns: Any) -> None:
    """Writes the family's prediction log."""
    create_table(platform.lake(), "lake.predictions_shop_fraud", log_rows(cards, at, **columns))


def start_rollout(platform: Platform, served: int, new: int) -> None:
    """Lets a version answer some requests beside another."""
    course = {
        "target": VersionCandidate(new, "b"),
        "serving": VersionCandidate(served, "a"),
        "stage": 1,
    }
    with platform.catalog_writer("a test") as catalog:
        stored = catalog.get("Deployment", "fraud")
        spec = {"family": FAMILY, "rollout": {}}
        catalog.write([Put(make("Deployment", "fraud", spec, project="shop"), stored.version)])
        progress = RolloutProgress(phase=CANARY, began=START, **course)
        catalog.set_status(
            "Deployment", "fraud", status_from_progress(progress, START, stored.status)
        )


def start_experiment(platform: Platform, **changes: Any) -> None:
    """The experiment has been running since the first answer."""
    with platform.catalog_writer("test") as catalog:
        stored = catalog.get("Experiment", "deeper-trees")
        versions = (VersionCandidate(1, "a"), VersionCandidate(2, "b"))
        known = {"phase": RUNNING, "versions": versions, "began": START, **changes}
        course = replace(current_experiment_state(stored), **known)
        catalog.set_status(
            "Experiment", "deeper-trees", to_experiment_status(course, stored.status, 0)
        )
