"""Embeddings and other lists as columns, features and request fields."""

from __future__ import annotations

import math
from datetime import UTC, datetime
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

import tondo.features as f
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.fingerprint import fingerprint_of
from tondo.features.definitions.serial import to_data
from tondo.features.errors import DefinitionError
from tondo.features.language.compile_columns import compile_columns
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.view_ids import view_id
from tondo.features.values.dtypes import dtype_of, to_arrow

HOUR = 3_600_000_000
ITEM = f.Entity("item", key="item")
ITEMS = f.Source(
    "items",
    table="lake.items",
    event_time="at",
    schema={
        "item": str,
        "at": datetime,
        "embedding": list[float],
        "tags": "list<str>",
        "address.city": str,
    },
)


def view(**features: Any) -> f.FeatureView:
    """A view of items."""
    return f.FeatureView("item", entity=ITEM, source=ITEMS, features=features)


def event(hour: int, **columns: Any) -> dict[str, Any]:
    """An event of an item."""
    return {"item": "a", "at": datetime(2025, 3, 1, hour, tzinfo=UTC), **columns}


def test_lists_are_types_by_python_type_and_by_name() -> None:
    """A list of single values, which definitions store by name."""
    assert dtype_of(list[datetime]) == dtype_of("list<time>") == "list<time>"
    assert ITEMS.columns["embedding"] == "list<float>"
    made = view(last=f.last(f.col("embedding")))
    assert from_data(to_data(made)) == made
    assert fingerprint_of(from_data(to_data(made))) == fingerprint_of(made)


@pytest.mark.parametrize(
    "wrong", [list, "list", "list<>", "list<text>", "list[float]", list[bytes]]
)
def test_other_lists_are_refused(wrong: Any) -> None:
    """The hint lists the supported types."""
    with pytest.raises(DefinitionError) as caught:
        f.Source("s", table="lake.s", event_time="at", schema={"at": datetime, "x": wrong})
    assert "list[float]" in caught.value.hint


@pytest.mark.parametrize(
    ("feature", "what", "hint"),
    [
        (f.mean(f.col("embedding")), "mean does not support type list<float>", "last"),
        (f.distinct(f.col("tags")), "distinct does not support type list<str>", "count"),
        (f.last(f.col("embedding"), k=3), "would return a list of lists", "Remove k="),
        (f.count().by("tags"), "cannot group by a column of type list<str>", "Group by"),
    ],
)
def test_unsupported_list_aggregations_are_rejected(
    feature: f.Aggregation, what: str, hint: str
) -> None:
    """Each refusal names the feature, and what to use instead."""
    with pytest.raises(DefinitionError) as caught:
        view(x=feature)
    assert caught.value.what.startswith("item:x: ")
    assert what in caught.value.what
    assert hint in caught.value.hint


def test_a_list_cannot_be_a_key() -> None:
    """Keys are single values."""
    with pytest.raises(DefinitionError, match="cannot have a list as its key"):
        f.Entity("item", key="tags", type=list[str])


def test_the_last_list_is_a_feature() -> None:
    """Of equal times the greater list is last; an empty list is a value, and null is none."""
    made = view(
        last=f.last(f.col("embedding")),
        early=f.first(f.col("embedding")).over(f.hours(3)),
        tags=f.mean(f.col("tags").length()),
        by_city=f.last(f.col("tags")).by("address.city"),
        known=f.count(f.col("embedding")),
    )
    rows = [
        event(1, embedding=[9.0], tags=["x"], **{"address.city": "Rome"}),
        event(8, embedding=[0.5, math.nan], tags=[]),
        event(8, embedding=[0.5, -2.0], tags=["y", None], **{"address.city": "Oslo"}),
        event(8, embedding=[0.5], tags=None),
        event(9, embedding=None, tags=["z"], **{"address.city": "Oslo"}),
    ]
    for given in (rows, rows[::-1]):
        assert made.test(given, at=datetime(2025, 3, 1, 10, tzinfo=UTC)) == {
            "last": [0.5, -2.0],
            "early": [0.5],
            "tags": 1.0,
            "by_city": {"Oslo": ["z"], "Rome": ["x"]},
            "known": 4,
        }


def test_a_request_is_compared_with_a_stored_embedding() -> None:
    """By their cosine and their dot product, in a request and for the rows of a table."""
    search = f.RequestView(
        "search",
        request={"query": list[float]},
        features={
            "near": f.cosine(f.col("query"), f.ref("item:last")),
            "dot": f.dot(f.col("query"), f.ref("item:last")),
            "size": f.col("query").length(),
        },
    )
    row = {"query": np.array([3.0, 4.0], np.float32), "item:last": [4, 3.0]}
    assert search.test(row, at=0) == {"near": 0.96, "dot": 24.0, "size": 2}
    for other in ([1.0], [0.0, 0.0], [1.0, None], None):
        assert search.test({"query": [3.0, 4.0], "item:last": other}, at=0)["near"] is None


def test_similarities_are_right_at_every_scale() -> None:
    """The cosine of a list with itself is 1, even where squares overflow or vanish."""
    numbers = np.random.default_rng(1).normal(size=768)
    other = np.random.default_rng(2).normal(size=768)
    a, b = f.col("a"), f.col("b")
    schema = {"a": "list<float>", "b": "list<float>"}
    rows = [(numbers * 1e-200, numbers * 1e200), (numbers, -numbers), (numbers, other)]
    columns = {
        name: pa.array([row[i] for row in rows], to_arrow("list<float>"))
        for i, name in enumerate("ab")
    }
    q = pa.nulls(len(rows), to_arrow("time"))
    same, opposite, near = compile_columns(f.cosine(a, b), schema)(columns, q).values.to_pylist()
    assert same == pytest.approx(1.0, rel=1e-15)
    assert opposite == -1.0
    expected = numbers @ other / math.sqrt((numbers @ numbers) * (other @ other))
    assert near == pytest.approx(expected, rel=1e-12)


@pytest.mark.parametrize(
    "wrong", [f.cosine(f.col("x"), f.col("v")), f.dot(f.col("v"), f.col("tags"))]
)
def test_a_similarity_needs_two_lists_of_numbers(wrong: f.Expr) -> None:
    """Definitions with other types are refused."""
    request = {"x": float, "v": list[float], "tags": list[str]}
    with pytest.raises(DefinitionError, match="does not accept") as caught:
        f.RequestView("search", request, {"wrong": wrong})
    assert "two lists of numbers" in caught.value.hint


def test_an_embedding_takes_eight_bytes_a_number_online() -> None:
    """Once for each entity, however many hops its window has."""
    made = view(last=f.last(f.col("embedding")), week=f.last(f.col("embedding")).over(f.days(7)))
    embedding = np.random.default_rng(3).normal(size=768).tolist()
    rows = [{"item": "a", "at": n * HOUR, "embedding": embedding} for n in range(100)]
    lake, store = MemoryLake(), MemoryStore()
    lake.create(source_table_spec(ITEMS))
    lake.append(ITEMS.table, events_table(ITEMS, rows))
    materialize(made, lake, store, 100 * HOUR, now=100 * HOUR)
    (found,) = store.read([(view_id(made), b"s\0\0\0\1a")], 100 * HOUR)
    assert found.tail is not None
    assert 2 * 768 * 8 < len(found.tail) < 2 * 768 * 8 + 100 * 12 + 200
