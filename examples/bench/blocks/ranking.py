"""A ranking model: 30 features from three views, and 100 trees of depth 6."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json
from tondo.features.durations import DAY, MINUTE
from tondo.training.package import Package, load_package

FAMILY, SEED = "shop.rank", 1
_ORDERS_PER_ENTITY, _HISTORY = 20, 40 * DAY
_PROJECT_FILES = {
    "project.yaml": """
{apiVersion: tondo/v1, kind: Project, metadata: {name: shop}}
---
{apiVersion: tondo/v1, kind: Deployment, metadata: {name: rank}, spec: {family: shop.rank}}
""",
    "definitions.py": """
import tondo.features as f

NUMBERS = dict.fromkeys(("price", "discount", "weight"), float)
price, discount, weight = map(f.col, NUMBERS)
customer, item = f.Entity("customer", key="customer_id"), f.Entity("item", key="item_id")
orders = f.Source("orders", table="lake.orders", event_time="at", schema=NUMBERS | {
    "customer_id": str, "item_id": str, "units": int, "liked": bool, "at": "time"})

def windows(**totals):
    return {f"{name}_{n}d": totals[name].over(f.days(n)) for n in (2, 7, 30) for name in totals}

buying = f.FeatureView("buying", entity=customer, source=orders, features=windows(
    orders=f.count(), spent=f.sum(price), discount=f.mean(discount)))
selling = f.FeatureView("selling", entity=item, source=orders, features=windows(
    sales=f.count(), units=f.sum(f.col("units")), price=f.mean(price), top=f.max(price),
    weight=f.sum(weight)) | {"trend": f.ref("price_7d") - f.ref("price_30d")})
latest = f.FeatureView("latest", entity=item, source=orders, ttl=f.days(90),
    features={name: f.last(f.col(name)) for name in NUMBERS})
offer = f.RequestView("offer", request={"price": float, "discount": float},
    features={"price": price, "discount": discount})
ranking = f.FeatureService("ranking", [buying, selling, latest, offer])
""",
    "models/rank/model.py": """
from tondo.features import days
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    "shop.rank", "ranking", Spine("lake.orders", time="at", label="liked"),
    RollingSplit(days(5), days(1), days(1)), rounds=100, early_stopping=0,
    parameters={"max_depth": 6, "eta": 0.05},
)
""",
}


def build_model(platform: Platform, file: Path, entities: int) -> Package:
    """Trains and promotes the model with that many customers and items, and exports it."""
    project, store = file.with_name("shop"), local_store(platform)
    for name, text in _PROJECT_FILES.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    store.apply(project)
    store.ingest("orders", _orders(entities, platform.clock.now()))
    store.train(FAMILY, local=True)
    for view in platform.library().views():
        store.materialize(view.name)
    store.promote(f"{FAMILY}:1", force=True, reason="a benchmark")
    store.export_model(f"{FAMILY}:1", file, features="all")
    digest = store.model(f"{FAMILY}:1")["digest"]
    return load_package(platform.artifacts().path(digest), digest)


def request(customer: int, items: Sequence[int]) -> Json:
    """Returns the body that scores these items for a customer."""
    rows = [
        {
            "entities": {"customer_id": str(customer), "item_id": str(item)},
            "request": {"price": 5.5 + item % 47, "discount": 2 + item % 23 / 4},
        }
        for item in items
    ]
    return {"rows": rows} if len(rows) > 1 else rows[0]


def _orders(entities: int, now: int) -> pa.Table:
    rng, count = np.random.default_rng(SEED), entities * _ORDERS_PER_ENTITY
    price, discount, weight = rng.normal(size=(3, count))
    return pa.table(
        {
            "customer_id": (rng.permutation(count) % entities).astype(str),
            "item_id": (rng.permutation(count) % entities).astype(str),
            "price": np.exp(3 + price / 2).round(2),
            "discount": (5 + discount).round(2),
            "weight": np.exp(weight / 2).round(3),
            "units": rng.integers(1, 9, count),
            "liked": rng.logistic(size=count) < price * discount + discount / 2 - 1,
            "at": pa.array(
                np.sort(now - rng.integers(MINUTE, _HISTORY, count)), pa.timestamp("us", "UTC")
            ),
        }
    )
