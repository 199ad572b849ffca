"""Known rows are those that a naive comparison of values finds."""

from __future__ import annotations

import math
import tempfile
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tondo.features import Source
from tondo.features.batch.view_test import events_table
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import Lake, source_table_spec
from tondo.features.offline.loading.known_rows import open_duplicate_checker
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.tables.row_digests import NumberSet, row_digests

SCHEMA = {"id": str, "line": int, "x": float, "paid": bool, "at": "time"}
TEXTS = st.one_of(st.none(), st.sampled_from(["", "\0", "a", "a\0", "é", "12345678", "123456789"]))
FLOATS = st.sampled_from([None, math.nan, 0.0, -0.0, 1.0, math.inf])
ROW = st.fixed_dictionaries(
    {
        "id": TEXTS,
        "line": st.sampled_from([None, 0, 1, -1, 2**63 - 1]),
        "x": FLOATS,
        "paid": st.sampled_from([None, True, False]),
        "at": st.sampled_from([-5, 0, 1, 7, 86_400_000_000]),
    }
)
Row = dict[str, Any]


def source(event_id: str | None) -> Source:
    """Order lines."""
    return Source("orders", table="lake.orders", event_time="at", event_id=event_id, bucket_by="id",
                  schema=SCHEMA)  # fmt: skip


def named(value: Any) -> Any:
    """Converts a value so that it equals another exactly if both count as equal."""
    if isinstance(value, list):
        return tuple(map(named, value))
    return "nan" if isinstance(value, float) and math.isnan(value) else (type(value), value)


def values(row: Row) -> Any:
    """The values of a row, to compare."""
    return named([row[name] for name in SCHEMA])


@st.composite
def overlaps(draw: st.DrawFn) -> tuple[list[list[Row]], list[list[Row]]]:
    """The snapshots of a table, and pieces of a new file that repeats some of its rows."""
    held = draw(st.lists(st.lists(ROW, max_size=8), max_size=3))
    rows = [row for part in held for row in part]
    again = st.one_of(ROW, st.sampled_from(rows)) if rows else ROW
    return held, draw(st.lists(st.lists(again, max_size=8), max_size=4))


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["memory", "iceberg"])
@given(overlaps(), st.sampled_from([None, "id"]))
def test_known_rows_are_those_with_equal_values(
    kind: str, given: tuple[list[list[Row]], list[list[Row]]], event_id: str | None
) -> None:
    """Fresh rows are those whose values and id are new, and all that have no id."""
    held, pieces = given
    made = source(event_id)
    with tempfile.TemporaryDirectory() as folder:
        lake: Lake = MemoryLake() if kind == "memory" else IcebergLake(folder)
        lake.create(source_table_spec(made))
        for rows in held:
            lake.append(made.table, events_table(made, rows))
        there = {values(row) for rows in held for row in rows}
        repeated, ids = 0, {row["id"] for rows in held for row in rows} - {None}
        with open_duplicate_checker(lake, made) as known:
            for rows in pieces:
                new = [
                    row
                    for row in rows
                    if values(row) not in there or not (event_id and row["id"] is not None)
                ]
                repeated += len(rows) - len(new)
                new = [row for row in new if row["id"] not in ids]
                fresh = known.split(events_table(made, rows))[0].to_pylist()
                wanted = events_table(made, new if event_id else rows).to_pylist()
                assert [*map(values, fresh)] == [*map(values, wanted)]
                assert known.count == repeated


@given(
    st.lists(st.tuples(TEXTS, st.none() | st.lists(FLOATS, max_size=3)), min_size=1, max_size=20),
    st.integers(0, 5),
)
def test_digests_are_equal_exactly_for_equal_rows(rows: list[tuple[Any, Any]], skip: int) -> None:
    """Texts and lists of any length, null or not, also in a slice of a longer column."""
    texts = pa.array([*["long before"] * skip, *(text for text, _ in rows)], pa.string())
    lists = pa.array([*[[9.0]] * skip, *(items for _, items in rows)], pa.list_(pa.float64()))
    first, second = row_digests([texts[skip:], lists[skip:]]).tolist()
    names = [named(list(row)) for row in rows]
    for digests in (first, second):
        pairs = set(zip(names, digests, strict=True))
        assert len(pairs) == len(set(names)) == len(set(digests))


@given(st.lists(st.lists(st.integers(0, 2**64 - 1), max_size=30), max_size=12))
def test_a_set_of_numbers_on_disk_is_a_set(parts: list[list[int]]) -> None:
    """Runs that are merged in files, a few numbers at a time, lose nothing and invent nothing."""
    with pytest.MonkeyPatch.context() as patch, tempfile.TemporaryDirectory() as folder:
        patch.setattr("tondo.features.offline.tables.row_digests.IN_MEMORY", 8)
        made, known = NumberSet(Path(folder)), set[int]()
        for part in parts:
            asked = [*part, *(number ^ 1 for number in part), *known]
            made.add(np.array(part, dtype=np.uint64))
            known.update(part)
            found = made.contains(np.array(asked, dtype=np.uint64)).tolist()
            assert found == [number in known for number in asked]
