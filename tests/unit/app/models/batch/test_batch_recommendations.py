"""Batch predictions with ``k`` list each user's best items."""

from __future__ import annotations

from datetime import datetime
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.app.bookshop import DEFINITIONS, FAMILY, USERS, Bookshop, day, tables
from tondo.app.cli import run
from tondo.app.errors import BadInput
from tondo.features.findings import TondoWarning
from tondo.serving.batch import OUTPUT_COLUMNS

pytestmark = pytest.mark.thorough
MODEL, BROWSING, DATA = f"{FAMILY}:1", f"{FAMILY}:2", tables()
COLUMNS = ["user_id", "event_time", "item_id", "similarity", "rank", *OUTPUT_COLUMNS]


@pytest.fixture(scope="module")
def shop(tmp_path_factory: pytest.TempPathFactory) -> Bookshop:
    """One version with nearest and recent books, and one that ranks a list in the request."""
    shop = Bookshop.create(tmp_path_factory.mktemp("shop"))
    shop.train()
    shop.train(service="browsing", lists='["page:shelf"]', rows="")
    return shop


def candidates(user: int, time: datetime, shelf: list[int] | None) -> dict[int, float | None]:
    """Finds a user's candidates and similarities in the raw rows."""
    sales = [row for row in DATA["book_sales"] if row["ts"] < time][::-1]
    seen = [row["item_id"] for row in sales if row["user_id"] == user][:2]
    changes = sorted(DATA["books"], key=lambda row: row["ts"])
    books = {row["item_id"]: row for row in changes if row["ts"] < time}
    vectors = {key: row["vec"] for key, row in books.items() if row["stock"] and key not in seen}
    items: dict[int, float | None] = {}
    if user < USERS:
        own, norm = DATA["readers"][user]["vec"], np.linalg.norm
        cosines = {key: np.dot(own, v) / norm(own) / norm(v) for key, v in vectors.items()}
        items.update(sorted(cosines.items(), key=lambda pair: -pair[1])[:10])
    listed = [row["item_id"] for row in sales[:12]] if shelf is None else shelf
    return items | {key: items.get(key) for key in listed if key in vectors}


@pytest.mark.parametrize(
    ("model", "k", "part_rows"), [(MODEL, 3, 7), (MODEL, 99, 1_000), (BROWSING, 12, 50)]
)
def test_lists_equal_the_sorted_scores_of_all_candidates(
    shop: Bookshop, monkeypatch: pytest.MonkeyPatch, model: str, k: int, part_rows: int
) -> None:
    """With mixed times, repeated and unknown users, and candidates across several row groups."""
    monkeypatch.setattr("tondo.features.offline.joining.engine.PART_ROWS", part_rows)
    random = np.random.default_rng(k)
    users: list[dict[str, Any]] = [
        {"n": n, "user_id": user, "event_time": day(random.choice([3.5, 40.0, 80.0]))}
        | ({"shelf": random.integers(90, size=8).tolist()} if model == BROWSING else {})
        for n, user in enumerate([999, 1, 1, 1, 1, *random.integers(USERS, size=15).tolist()])
    ]
    best = shop.store.predict_rows(model, pa.Table.from_pylist(users), k=k).to_pylist()
    # The trees may split exactly at a similarity, so the pairs need its last digits too.
    everything = shop.store.predict_rows(model, pa.Table.from_pylist(users), k=999).to_pylist()
    similarities, pairs = {(r["n"], r["item_id"]): r["similarity"] for r in everything}, []
    for row in users:
        for item, cosine in candidates(row["user_id"], row["event_time"], row.get("shelf")).items():
            pairs.append(row | {"item_id": item, "similarity": similarities.pop((row["n"], item))})
            assert pairs[-1]["similarity"] == pytest.approx(cosine, abs=1e-6)
    assert not similarities
    scored = shop.store.predict_rows(model, pa.Table.from_pylist(pairs)).to_pylist()
    for n in range(len(users)):
        expected = sorted((r for r in scored if r["n"] == n), key=lambda r: -r["prediction"])[:k]
        assert [row | {"run": ""} for row in best if row["n"] == n] == [
            row | {"rank": rank, "run": ""} for rank, row in enumerate(expected, 1)
        ]


@pytest.mark.filterwarnings("ignore::tondo.features.findings.TondoWarning")
@pytest.mark.parametrize("times", [[], [None], [day(-9)], [day(-9), None, day(50)]])
def test_rows_without_candidates_are_counted(shop: Bookshop, tmp_path: Path, times: Any) -> None:
    schema = pa.schema({"user_id": pa.int64(), "event_time": pa.timestamp("us", "UTC")})
    rows, out = pa.table([[1] * len(times), times], schema=schema), tmp_path / "out.parquet"
    result = shop.store.write_predictions(MODEL, rows, out, k=2)
    answered = times.count(day(50))
    assert (result["rows"], pq.read_schema(out).names) == (2 * answered, COLUMNS)
    message = f"No item was found for {len(times) - answered} of {len(times)} input rows"
    assert (message in str(result["findings"])) == bool(times)


def test_warnings_cover_features_that_only_the_candidates_read(shop: Bookshop) -> None:
    with pytest.warns(TondoWarning) as warnings:
        shop.store.predict_rows(MODEL, pa.table({"user_id": [999], "event_time": [day(50)]}), k=2)
    assert any("reader:vec" in str(each.message) for each in warnings)


def test_only_users_whose_exclusions_are_an_error_get_no_items(tmp_path: Path) -> None:
    """The list of an unknown user is null too, but excludes nothing."""
    shop = Bookshop.create(tmp_path)
    overflowing = 'f.last(col("item_id") + (col("item_id") // 1_000) * 2**62, k=2)'
    definitions = shop.project / "definitions.py"
    definitions.write_text(DEFINITIONS.replace('f.last(col("item_id"), k=2)', overflowing))
    shop.store.apply(shop.project)
    shop.store.train(FAMILY, local=True)
    shop.store.ingest("book_sales", [{"user_id": 2, "item_id": 5_000, "shelf": [], "ts": day(79)}])
    users = pa.table({"user_id": [1, 2, 999], "event_time": [day(80)] * 3})
    with pytest.warns(TondoWarning) as warnings:
        rows = shop.store.predict_rows(MODEL, users, k=2)
    assert rows["user_id"].to_pylist() == [1, 1, 999, 999]
    messages = " ".join(str(each.message) for each in warnings)
    assert "1 of 3 input rows get no items" in messages
    assert "tondo_exclude" not in messages


def test_users_and_pairs_are_not_confused(shop: Bookshop) -> None:
    users = {"user_id": [1], "event_time": [day(50)]}
    with pytest.raises(BadInput, match="no column 'item_id'") as error:
        shop.store.predict_rows(MODEL, pa.table(users))
    assert "--k 10" in error.value.hint
    for name in ("item_id", "similarity", "rank", "prediction"):
        with pytest.raises(BadInput, match=f"{name!r} conflicts"):
            shop.store.predict_rows(MODEL, pa.table(users | {name: [1]}), k=2)
    with pytest.raises(BadInput, match="k"):
        shop.store.predict_rows(MODEL, pa.table(users), k=0)


def test_erasure_finds_users_and_items_in_output_tables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For the active users, who get ten items by default, and for those in a file."""
    shop, users = Bookshop.create(tmp_path), tmp_path / "users.csv"
    shop.train()
    monkeypatch.setenv("TONDO_HOME", str(tmp_path / "home"))
    users.write_text(f"user_id,event_time\n1,{day(70).isoformat()}\n5,{day(70).isoformat()}\n")
    predict = ["models", "predict", MODEL, "--out"]
    assert run([*predict, "lake.active", "--at", day(70).isoformat()]) == 0
    assert run([*predict, "lake.listed", "--spine", str(users), "--k", "4"]) == 0
    lake = shop.platform.lake()
    before = {name: lake.scan(name).to_pylist() for name in ("lake.active", "lake.listed")}
    assert [row["rank"] for row in before["lake.active"]] == [*range(1, 11)] * USERS
    assert [row["rank"] for row in before["lake.listed"]] == [1, 2, 3, 4] * 2
    item = before["lake.listed"][-1]["item_id"]
    assert run(["features", "erase", "reader", "--key", "user_id=1", "--yes"]) == 0
    assert run(["features", "erase", "book", "--key", f"item_id={item}", "--yes"]) == 0
    for name, rows in before.items():
        kept = [row for row in rows if row["user_id"] != 1 and row["item_id"] != item]
        assert lake.scan(name).to_pylist() == kept
