"""A small recommender: readers mostly buy books of one genre, and new books keep appearing."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings

FAMILY, TOWERS = "books.top", "books.taste"
USERS, ITEMS, GENRES, DAYS = 30, 80, 4, 85
DEFINITIONS = """
import tondo.features as f
from tondo.features import col, days

user = f.Entity("reader", key="user_id", type=int)
item = f.Entity("book", key="item_id", type=int)
details = {"genre": str, "vec": list[float], "ts": "time"}
readers = f.Source(
    "readers", table="lake.readers", event_time="ts", schema={"user_id": int, **details}
)
books = f.Source(
    "books", table="lake.books", event_time="ts", schema={"item_id": int, "stock": int, **details}
)
purchases = f.Source(
    "book_sales",
    table="lake.book_sales",
    event_time="ts",
    schema={"user_id": int, "item_id": int, "shelf": list[int], "ts": "time"},
)
latest = {name: f.last(col(name)) for name in ("genre", "vec")}
reader = f.FeatureView("reader", entity=user, source=readers, features=latest)
book = f.FeatureView(
    "book", entity=item, source=books, features={**latest, "stock": f.last(col("stock"))}
)
bought = f.FeatureView(
    "bought",
    entity=user,
    source=purchases,
    features={"seen": f.last(col("item_id"), k=2), "n": f.count()},
)
till = f.FeatureView(
    "till",
    entity=f.Entity("all_readers", key=()),
    source=purchases,
    features={"recent": f.last(col("item_id"), k=12)},
)
match = f.RequestView(
    "match",
    request={"similarity": float},
    features={
        "similarity": col("similarity"),
        "same": f.ref("reader:genre") == f.ref("book:genre"),
    },
)
page = f.RequestView("page", request={"shelf": list[int]}, features={"shelf": col("shelf")})
ranking = f.FeatureService("book_ranking", [reader, book, bought, till, match], clock="replay")
browsing = f.FeatureService("browsing", [reader, book, bought, match, page], clock="replay")
taste = f.FeatureService("book_taste", ["reader:genre", "book:genre", "book:vec"], clock="replay")
"""
_IMPORTS = """
from definitions import purchases
from tondo.features import count, days, ref
from tondo.training import Candidates, CanvasModel, Label, Nearest, RollingSplit, Spine
"""
EMBEDDINGS = 'Nearest(query="reader:vec", items="book:vec", count=10, score="similarity")'
BY_TOWERS = f'Nearest("{TOWERS}", count=10, score="similarity")'


def day(number: float) -> datetime:
    return datetime(2024, 1, 1, tzinfo=UTC) + timedelta(days=number)


def tables(seed: int = 0) -> dict[str, list[dict[str, Any]]]:
    """Books can be ordered before they are listed, and go in and out of stock."""
    rng = np.random.default_rng(seed)

    def details(key: int, time: float) -> dict[str, Any]:
        vector = np.eye(GENRES)[key % GENRES] + rng.normal(0, 0.4, GENRES)
        return {"genre": f"g{key % GENRES}", "vec": vector.tolist(), "ts": day(time)}

    def purchase(time: float) -> dict[str, Any]:
        user, item = int(rng.integers(USERS)), int(rng.integers(ITEMS))
        item += (user % GENRES - item % GENRES) * bool(rng.random() < 0.85)
        shelf = rng.integers(ITEMS + 5, size=6).tolist()
        return {"user_id": user, "item_id": item, "shelf": shelf, "ts": day(time)}

    return {
        "readers": [{"user_id": user, **details(user, -1)} for user in range(USERS)],
        "books": [
            {"item_id": item, "stock": int(rng.integers(5)), **details(item, time)}
            for item in range(ITEMS)
            for time in ([-1] * (item < 50) + rng.uniform(0, DAYS, 2).tolist())
        ],
        "book_sales": [*map(purchase, np.sort(rng.uniform(0, DAYS, 1_000)))],
    }


def write_project(
    folder: Path,
    nearest: str = EMBEDDINGS,
    where: str = 'ref("book:stock") > 0',
    lists: str = '["till:recent"]',
    rows: str = "every=days(7)",
    service: str = "book_ranking",
    options: str = "",
) -> Path:
    files = {
        "project.yaml": "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: books}\n",
        "definitions.py": DEFINITIONS,
        "models/top/model.py": f"""{_IMPORTS}
label = Label(purchases, count() > 0, within=days(7), on=("user_id", "item_id"))
MODEL = CanvasModel(
    family="{FAMILY}",
    service="{service}",
    spine=Spine(purchases, label=label, {rows}),
    split=RollingSplit(train=days(28), validate=days(7), test=days(14)),
    candidates=Candidates(
        "item_id", catalog="book:genre", lists={lists}, nearest={nearest}, where={where},
        exclude="bought:seen", negatives=8,
    ),
    rounds=8, top_k=5, {options}
)
""",
        "models/taste/model.py": f"""{_IMPORTS}
MODEL = CanvasModel(
    family="{TOWERS}",
    service="book_taste",
    spine=Spine(purchases, label="item_id"),
    split=RollingSplit(days(18), days(4), days(10), until={int(day(32).timestamp()) * 10**6}),
    framework="torch",
    answer="retrieval",
    parameters={{"items": ["book"], "vector": 4, "hidden": [8], "batch_size": 32,
                "learning_rate": 0.03}},
    rounds=6,
)
""",
    }
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text)
    return folder


@dataclass(frozen=True)
class Bookshop:
    """The applied project with its data. Nothing is trained or materialized yet."""

    platform: Platform
    store: Any
    project: Path

    @classmethod
    def create(cls, folder: Path, seed: int = 0) -> Bookshop:
        platform = Platform(load_settings(environ={"TONDO_HOME": str(folder / "home")}))
        shop = cls(platform, local_store(platform), write_project(folder / "books"))
        shop.store.apply(shop.project)
        for name, rows in tables(seed).items():
            shop.store.ingest(name, pa.Table.from_pylist(rows))
        return shop

    def train(self, promote: bool = False, **definition: str) -> Any:
        write_project(self.project, **definition)
        return self.store.train(FAMILY, local=True, promote=promote)

    def train_towers(self, **options: Any) -> Any:
        return self.store.train(TOWERS, local=True, promote=True, **options)
