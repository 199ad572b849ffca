"""A shop whose customers buy at their own rates and sometimes leave, for tests of labels."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

START = datetime(2024, 1, 1, tzinfo=UTC)
FAMILY = "shop.churn"
WEEKLY = "purchases, every=f.days(7), active_within=f.days(30), label=churned"
ROLLING = "RollingSplit(f.days(70), f.days(14), f.days(21))"
DEFINITIONS = """
from datetime import datetime
from tondo import features as f

customer = f.Entity("customer", key="customer_id", type=int)
columns = {"customer_id": int, "at": datetime, "amount": float, "kind": str}
purchases = f.Source("purchases", table="lake.purchases", event_time="at", schema=columns)
visits = f.Source("visits", table="lake.visits", event_time="at", schema=columns)
habits = f.FeatureView(
    "habits",
    entity=customer,
    source=purchases,
    features={"week": f.count().over(f.days(7)), "month": f.count().over(f.days(30))},
)
inputs = f.FeatureService("inputs", [habits])
"""
_MODEL = """
from definitions import customer, purchases, visits
from tondo import features as f
from tondo.training import *

def label(outcome, source=purchases, days=14):
    return Label(source, outcome, within=f.days(days), on=customer)

churned, spend = label(f.count() == 0), label(f.sum(f.col("amount")))
MODEL = CanvasModel("shop.churn", "inputs", Spine({spine}), {split}, rounds=8, {options})
"""


def day(number: float) -> datetime:
    return START + timedelta(days=number)


def purchase_rows(first_day: int = 0, last_day: int = 200, seed: int = 0) -> pa.Table:
    """Returns a range of days from one fixed year of purchases, each at a whole hour."""
    rng, rows = np.random.default_rng(seed), []
    for customer in range(80):
        lifetime = int(rng.uniform(60, 600) * 24)
        hours = np.unique(rng.integers(0, lifetime, int(lifetime * rng.uniform(0.001, 0.012))))
        rows += [
            {
                "customer_id": customer,
                "at": START + timedelta(hours=hour),
                "amount": float(hour % 50),
                "kind": ("food", "toys", "tools")[hour % 3],
            }
            for hour in hours.tolist()
            if first_day * 24 <= hour < last_day * 24
        ]
    return pa.Table.from_pylist(rows).sort_by("at")


def write_project(
    folder: Path, spine: str = WEEKLY, split: str = ROLLING, options: str = ""
) -> Path:
    (folder / "models/churn").mkdir(parents=True, exist_ok=True)
    (folder / "definitions.py").write_text(DEFINITIONS)
    code = _MODEL.format(spine=spine, split=split, options=options)
    (folder / "models/churn/model.py").write_text(code)
    return folder


@dataclass(frozen=True)
class LabeledShop:
    client: Any
    folder: Path

    @classmethod
    def create(cls, client: Any, folder: Path) -> LabeledShop:
        client.apply(write_project(folder))
        client.ingest("purchases", purchase_rows())
        return cls(client, folder)

    def define(self, spine: str = WEEKLY, split: str = ROLLING, options: str = "") -> Any:
        return self.client.apply(write_project(self.folder, spine, split, options))

    def train(self, **options: Any) -> Any:
        return self.client.train(FAMILY, **options)
