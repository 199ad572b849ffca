"""A project with the sales of many stores, each of which reacts to prices in its own way."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.features.durations import DAY

SEED = 2013
START_TIME = 1_672_617_600_000_000  # Monday, 2023-01-02
FAMILY, DAYS, TRAIN_DAYS, VALIDATION_DAYS = "shop.sales", 100, 70, 15
VALUES = ("price", "discount", "stock", "rain", "heat", "traffic")
PARAMETERS = {"max_depth": 6, "eta": 0.1}
_FILES = {
    "project.yaml": "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: shop}\n",
    "definitions.py": f"""
from datetime import datetime

import tondo.features as f

VALUES = {VALUES}
store = f.Entity("store", key="store_id", type=int)
sales = f.Source(
    "sales", table="lake.sales", event_time="ts", event_id="sale_id",
    schema={{"sale_id": int, "store_id": int, "units": float, "ts": datetime}}
    | dict.fromkeys(VALUES, float),
)
features = {{}}
for days in (7, 30):
    features[f"count_{{days}}d"] = f.count().over(f.days(days))
    features[f"price_{{days}}d"] = f.mean(f.col("price")).over(f.days(days))
selling = f.FeatureView("selling", entity=store, source=sales, features=features)
offer = f.RequestView(
    "offer", request=dict.fromkeys(VALUES, float), features={{n: f.col(n) for n in VALUES}}
)
demand = f.FeatureService("demand", [selling, offer])
""",
    "models/sales/model.py": f"""
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    family="{FAMILY}", service="demand", answer="value", parameters={PARAMETERS},
    spine=Spine("lake.sales", time="ts", label="units"),
    split=RollingSplit(
        train=days({TRAIN_DAYS}), validate=days({VALIDATION_DAYS}),
        test=days({DAYS - TRAIN_DAYS - VALIDATION_DAYS}),
    ),
)
""",
}


def write_project(folder: Path) -> Path:
    """Writes the project's files."""
    for name, text in _FILES.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


def generate_sales(
    rows: int, stores: int, first_day: int = 0, days: int = DAYS, start: int = START_TIME
) -> pa.Table:
    """Generates sales in the order of their times."""
    slopes = np.random.default_rng(SEED).normal(size=(stores, len(VALUES)))
    rng = np.random.default_rng([SEED, first_day])
    store_ids, values = rng.integers(0, stores, rows), rng.normal(size=(rows, len(VALUES))).round(3)
    times = start + first_day * DAY + np.sort(rng.integers(0, days * DAY, rows))
    return pa.table(
        {
            "sale_id": (first_day << 32) + np.arange(rows),
            "store_id": store_ids,
            **dict(zip(VALUES, values.T, strict=True)),
            "units": 20 + (values * slopes[store_ids]).sum(axis=1) + rng.normal(size=rows),
            "ts": pa.array(times, pa.timestamp("us", "UTC")),
        }
    )
