"""Rows that are corrected and deleted: every engine counts what stands at the time."""

from __future__ import annotations

from typing import Any

import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.engines import FLOATS, agrees, state_of
from tests.support.features.history import plain, same
from tests.support.features.oracle import answer
from tests.support.features.values import aggregate
from tondo.features import Entity, FeatureView, Source, col, count, last, mean, ref
from tondo.features import max as greatest
from tondo.features import sum as total
from tondo.features.algebra.view import ViewAlgebra, valid_events
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.errors import DefinitionError
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes

SCHEMA = {"k": str, "x": float, "n": int, "flag": bool, "at": "time", "known": "time", "was": bool}
ORDERS = Source("orders", table="lake.orders", event_time="at", available_at="known",
                schema=SCHEMA, before_image="was")  # fmt: skip
KEY = Entity("k", key="k")
VIEW = FeatureView("v", entity=KEY, source=ORDERS, features={
    "count": count(), "count_w": count().over(6_000), "count_x": count(col("x")).over(24_000),
    "sum": total(col("x")), "sum_w": total(col("x")).over(12_000), "sum_n": total(col("n")),
    "mean": mean(col("x")).over(24_000), "mean_n": mean(col("n")), "share": mean(col("flag")),
    "some": total(col("x")).over(12_000).where(col("flag")),
    "per_row": ref("sum") / ref("count"),
})  # fmt: skip
PLAN = ViewPlan.from_view("v", VIEW, ("k",), tuple(VIEW.features))
Rows = list[dict[str, Any]]


@st.composite
def changes(draw: st.DrawFn) -> Rows:
    """What change data capture writes: images, and before each update or delete the old one."""
    image = st.fixed_dictionaries(
        {
            "k": st.sampled_from(["a", "a", "a", "b"]),
            "x": st.one_of(st.none(), FLOATS),
            "n": st.one_of(st.none(), st.sampled_from([2**63 - 1, -(2**63)]), st.integers(-9, 9)),
            "flag": st.one_of(st.none(), st.booleans()),
            "at": st.integers(-9, 12).map(lambda n: n * 1_500),
        }
    )
    standing: Rows = []
    written: Rows = []
    known = -13_000
    for _ in range(draw(st.integers(0, 16))):
        known += draw(st.sampled_from([0, 1, 700, 3_000]))
        if standing and draw(st.booleans()):
            old = standing.pop(draw(st.integers(0, len(standing) - 1)))
            written.append({**old, "known": known, "was": True})
            if draw(st.booleans()):
                continue
        standing.append(draw(image))
        written.append(
            {**standing[-1], "known": known, "was": draw(st.sampled_from([False, None]))}
        )
    return written


@given(rows=changes(), times=st.lists(st.integers(-14_000, 40_000), min_size=1, max_size=8))
def test_a_join_counts_what_stands(rows: Rows, times: list[int]) -> None:
    """An image counts from when it was known until it was known to be none, to the last bit."""
    spine = {"k": ["a"] * len(times), AS_OF_COLUMN: pa.array(times, to_arrow("time"))}
    found = features_as_of(PLAN, events_table(ORDERS, rows), pa.table(spine))
    columns = {name: plain(column) for name, column in found.columns.items()}
    for i, q in enumerate(times):
        for name, (value, state) in answer(PLAN, rows, ("a",), q).items():
            wrong = name in found.errors and bool(found.errors[name][i])
            assert wrong == (state == "error"), (name, q)
            assert same(columns[name][i], value), (name, q, columns[name][i], value)


@given(
    rows=changes(), cut=st.integers(-14_000, 20_000), later=st.integers(0, 30_000), data=st.data()
)
def test_a_stream_takes_back_what_the_tail_has(
    rows: Rows, cut: int, later: int, data: st.DataObject
) -> None:
    """The row may be in the version's tail, what takes it back in the head: merged, both are gone.

    In whatever order they come, the cells have the same bytes.
    """
    algebra = ViewAlgebra(VIEW)
    kept = valid_events(events_table(ORDERS, rows), ORDERS)
    mine = [row for row in algebra.rows(kept) if row.key == key_bytes(("a",))]
    parts = [[r for r in mine if (r.order[1] < cut) == is_tail] for is_tail in (True, False)]
    cells = []
    for part in parts:
        state, other = state_of(algebra, part), state_of(algebra, data.draw(st.permutations(part)))
        assert state.pack() == other.pack()
        cells += [state.pack()] if part else []
    q = max([cut, *(row.order[1] + 1 for row in mine)]) + later
    found = aggregate(algebra.slots, cells, q, None)
    expected = answer(PLAN, rows, ("a",), q)
    for slot, value in zip(algebra.slots, found, strict=True):
        assert agrees(value, expected[slot.name], bool(cells)), (slot.name, value)


@pytest.mark.parametrize(
    ("feature", "options", "why"),
    [
        (last(col("x")), {}, "last cannot"),
        (greatest(col("x")).over(9_000), {}, "max cannot"),
        (count().by("k"), {}, "cannot remove empty groups"),
        (count(), {"ttl": 9_000}, "ttl= cannot track"),
        (total(col("n") * 2), {}, "can fail"),
        (count().where(col("n") + 1 > 0), {}, "can fail"),
    ],
)
def test_irreversible_aggregations_are_rejected(
    feature: Any, options: dict[str, Any], why: str
) -> None:
    """At definition time, with what to write instead."""
    with pytest.raises(DefinitionError, match=why) as error:
        FeatureView("v", entity=KEY, source=ORDERS, features={"f": feature}, **options)
    assert error.value.hint


def test_a_source_says_which_rows_they_are() -> None:
    """By a bool column, and without a lateness that would drop them."""
    for wrong in ({"before_image": "x"}, {"before_image": "wa"}, {"lateness": 5_000}):
        with pytest.raises(DefinitionError):
            Source("o", table="lake.o", event_time="at", schema=SCHEMA,
                   **{"before_image": "was", **wrong})  # type: ignore[arg-type]  # fmt: skip
