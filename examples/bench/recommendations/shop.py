"""A recommender: 200 nearest items in stock and not yet bought, ranked by 100 trees of depth 6."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa

from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.features.durations import DAY, MINUTE
from tondo.training.package import Package, load_package
from tondo.training.package.arrays import Floats

FAMILY, SEED, USERS, CANDIDATES, WIDTH = "shop.top", 1, 100, 200, 32
TRAINING_ITEMS = 1_000
"""The other items are listed after the training, which therefore takes seconds at any size."""
_TOPICS, _ORDERS, _HISTORY = 100, 20_000, 60 * DAY
_PROJECT_FILES = {
    "project.yaml": """
{apiVersion: tondo/v1, kind: Project, metadata: {name: shop}}
---
{apiVersion: tondo/v1, kind: Deployment, metadata: {name: top}, spec: {family: shop.top}}
""",
    "definitions.py": """
import tondo.features as f

user, item = f.Entity("user", key="user_id", type=int), f.Entity("item", key="item_id", type=int)
DETAILS = {"vector": list[float], "price": float, "stock": int}

def source(name, **schema):
    return f.Source(name, table=f"lake.{name}", event_time="at", schema=schema | {"at": "time"})

users, items = source("users", user_id=int, **DETAILS), source("items", item_id=int, **DETAILS)
orders = source("orders", user_id=int, item_id=int, price=float)
latest = {name: f.last(f.col(name)) for name in DETAILS}
totals = {"orders": f.count(), "spent": f.sum(f.col("price")), "top": f.max(f.col("price"))}
windows = {f"{name}_{n}d": totals[name].over(f.days(n)) for n in (2, 7, 30) for name in totals}
taste = f.FeatureView("taste", entity=user, source=users, features={"vector": latest["vector"]})
product = f.FeatureView("product", entity=item, source=items, features=latest)
selling = f.FeatureView("selling", entity=item, source=orders, features=windows)
buying = f.FeatureView("buying", entity=user, source=orders,
    features=windows | {"seen": f.last(f.col("item_id"), k=20)})
match = f.RequestView("match", request={"cosine": float}, features={"cosine": f.col("cosine")})
ranking = f.FeatureService("ranking", [taste, product, selling, buying, match])
""",
    "models/top/model.py": f"""
from definitions import orders
from tondo.features import count, days, ref
from tondo.training import Candidates, CanvasModel, Label, Nearest, RollingSplit, Spine

label = Label(orders, count() > 0, within=days(7), on=("user_id", "item_id"))
nearest = Nearest(query="taste:vector", items="product:vector", count={CANDIDATES}, score="cosine")
MODEL = CanvasModel(
    "shop.top", "ranking", Spine(orders, every=days(7), label=label),
    RollingSplit(days(14), days(7), days(7)), rounds=100, early_stopping=0,
    parameters=dict(max_depth=6, eta=0.05, min_child_weight=0),
    candidates=Candidates("item_id", catalog="product:price", nearest=nearest,
        where=ref("product:stock") > 0, exclude="buying:seen"),
)
""",
}


def build_shop(platform: Platform, project: Path, item_count: int) -> tuple[Package, Floats]:
    """Trains, promotes and materializes the model. Returns it with the users' unit vectors."""
    store, rng, now = local_store(platform), np.random.default_rng(SEED), platform.clock.now()
    for name, text in _PROJECT_FILES.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)
    store.apply(project)
    # Topics overlap: a vector is as far from its topic as that is from the origin.
    topics = rng.normal(size=(_TOPICS, WIDTH))
    users, items = (
        rng.choice(topics, n) + rng.normal(size=(n, WIDTH)) for n in (USERS, item_count)
    )
    catalog = _listings(rng, "item_id", items, now - _HISTORY)
    store.ingest("users", _listings(rng, "user_id", users, now - _HISTORY))
    store.ingest("items", catalog.slice(0, TRAINING_ITEMS))
    store.ingest("orders", _orders(rng, users @ items[:TRAINING_ITEMS].T, now))
    store.train(FAMILY, local=True)
    store.ingest("items", catalog.slice(TRAINING_ITEMS))
    store.promote(f"{FAMILY}:1", force=True, reason="a benchmark")
    for view in ("taste", "buying", "selling", "product"):
        store.materialize(view)
    digest = store.model(f"{FAMILY}:1")["digest"]
    package = load_package(platform.artifacts().path(digest), digest)
    return package, users / np.linalg.norm(users, axis=1, keepdims=True)


def _listings(rng: np.random.Generator, key: str, vectors: Floats, time: int) -> pa.Table:
    count = len(vectors)
    return pa.table(
        {
            key: np.arange(count),
            "vector": pa.ListArray.from_arrays(np.arange(count + 1) * WIDTH, vectors.ravel()),
            "price": rng.lognormal(3, 0.5, count).round(2),
            "stock": rng.integers(100, size=count),
            "at": pa.array(np.full(count, time), pa.timestamp("us", "UTC")),
        }
    )


def _orders(rng: np.random.Generator, affinities: Floats, now: int) -> pa.Table:
    users, ranks = rng.integers(USERS, size=_ORDERS), rng.geometric(0.01, _ORDERS) % TRAINING_ITEMS
    times = np.sort(now - rng.integers(MINUTE, _HISTORY, _ORDERS))
    return pa.table(
        {
            "user_id": users,
            "item_id": np.argsort(-affinities)[users, ranks],
            "price": rng.lognormal(3, 0.5, _ORDERS).round(2),
            "at": pa.array(times, pa.timestamp("us", "UTC")),
        }
    )
