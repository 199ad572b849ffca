"""Batch kernel and packed cells give what the naive oracle gives, whatever the edge."""

from __future__ import annotations

from typing import Any

import pyarrow as pa
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.engines import (
    MOMENTS,
    OPTIONS,
    TIMES,
    A,
    B,
    agrees,
    events,
    state_of,
    view,
)
from tests.support.features.history import plain, same
from tests.support.features.oracle import answer
from tests.support.features.values import aggregate
from tondo.features import (
    Entity,
    FeatureView,
    Source,
    approx_quantiles,
    col,
)
from tondo.features.algebra.cells import OpenCell
from tondo.features.algebra.finishing import WindowReader
from tondo.features.algebra.rows import ValueWriter
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra, valid_events
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes


@given(
    rows=events(),
    spine=st.lists(
        st.tuples(A, B, MOMENTS),
        min_size=1,
        max_size=12,
    ),
    options=OPTIONS,
    inclusive=st.booleans(),
)
def test_the_kernel_gives_what_the_oracle_gives(
    rows: list[dict[str, Any]],
    spine: list[tuple[Any, Any, Any]],
    options: dict[str, Any],
    inclusive: bool,
) -> None:
    """Every value and every error of every feature, for every row of a spine, to the last bit."""
    made = view(**options)
    plan = ViewPlan.from_view("v", made, ("a", "b"), tuple(made.features))
    a, b, q = ([row[i] for row in spine] for i in range(3))
    keys = pa.table({"a": pa.array(a, pa.string()), "b": pa.array(b, pa.int64()),
                     AS_OF_COLUMN: pa.array(q, to_arrow("time"))})  # fmt: skip
    found = features_as_of(plan, events_table(made.source, rows), keys, inclusive=inclusive)
    columns = {name: plain(column) for name, column in found.columns.items()}
    for i, (left, right, moment) in enumerate(spine):
        expected = answer(plan, rows, (left, right), moment, inclusive)
        for name, (value, state) in expected.items():
            wrong = name in found.errors and bool(found.errors[name][i])
            assert wrong == (state == "error"), (name, i, columns[name][i], expected[name])
            assert same(columns[name][i], value), (name, i, columns[name][i], expected[name])


KEY = key_bytes(("p", 0))


@given(
    rows=events(),
    cut=TIMES,
    later=st.integers(0, 30_000),
    options=OPTIONS,
    restart=st.integers(0, 20),
)
def test_tail_and_head_give_what_the_oracle_gives(
    rows: list[dict[str, Any]], cut: int, later: int, options: dict[str, Any], restart: int
) -> None:
    """A tail of what was available before the cut and a head of the rest, merged at a later time.

    The head goes through its checkpoint after any number of events.
    """
    made = view(**options)
    plan = ViewPlan.from_view("v", made, ("a", "b"), tuple(made.features))
    algebra = ViewAlgebra(made)
    kept = valid_events(events_table(made.source, rows), made.source)
    mine = sorted((r for r in algebra.rows(kept) if r.key == KEY), key=lambda r: r.order[1])
    tail = state_of(algebra, [row for row in mine if row.order[1] < cut])
    tail.settle(cut)
    rest = [row for row in mine if row.order[1] >= cut]
    head = state_of(algebra, rest[:restart])
    head.settle(head.newest + 1)
    head = EntityState.load(algebra.slots, head.dump())
    for row in rest[restart:]:
        head.add(row)
    head.settle(head.newest + 1)
    packed = [(tail.pack(), len(rest) < len(mine)), (head.pack_head(), bool(rest))]
    cells = [cell for cell, known in packed if known]
    q = max([cut, *(row.order[1] + 1 for row in rest)]) + later
    found = dict(
        zip(
            (s.name for s in algebra.slots),
            aggregate(algebra.slots, cells, q, made.ttl),
            strict=True,
        )
    )
    expected = answer(plan, rows, ("p", 0), q)
    for name, value in found.items():
        assert agrees(value, expected[name], bool(cells)), (name, value, expected[name])
    for step in (1, 2):
        together = read_together(algebra.slots.storage, cells[::-1], q, made.ttl, step)
        assert repr(together) == repr([tuple(v) for v in list(found.values())[::step]])


def read_together(storage, cells: list[bytes], q: int, ttl: int | None, step: int) -> list[Any]:
    """Each aggregation, or each second one, as a request reads it."""
    found, opened = {}, [OpenCell(storage, cell) for cell in cells]
    for group in storage.groups:
        if slots := [slot for slot in storage.slots[::step] if slot.group is group]:
            WindowReader(slots, ttl).read(opened, q, out := ValueWriter())
            assert out.begins <= q < out.ends
            found.update(zip((slot.index for slot in slots), out.row().values(), strict=True))
    return [found[index] for index in sorted(found)]


@given(rows=events(), shuffled=st.randoms(use_true_random=False), options=OPTIONS)
def test_the_same_events_in_any_order_have_the_same_bytes(
    rows: list[dict[str, Any]], shuffled: Any, options: dict[str, Any]
) -> None:
    """Neither the order of events nor where they were split shows in a packed cell."""
    made = view(**options)
    algebra = ViewAlgebra(made)
    kept = valid_events(events_table(made.source, rows), made.source)
    mine = [row for row in algebra.rows(kept) if row.key == KEY]
    ordered = state_of(algebra, mine)
    shuffled.shuffle(mine)
    other = state_of(algebra, mine[: len(mine) // 2])
    other = EntityState.load(algebra.slots, other.dump())
    for row in mine[len(mine) // 2 :]:
        other.add(row)
    assert other.dump() == ordered.dump()
    assert other.pack() == ordered.pack()
    assert other.pack_head() == ordered.pack_head()


@given(values=st.lists(st.floats(allow_nan=False, allow_infinity=False), min_size=1, max_size=40))
def test_quantiles_are_within_one_percent(values: list[float]) -> None:
    """Approximate quantiles are the values at the nearest ranks, at most one percent off."""
    schema = {"k": str, "x": float, "at": "time"}
    source = Source("src", table="lake.src", event_time="at", schema=schema)
    wanted = [0.0, 0.25, 0.5, 0.9, 1.0]
    made = FeatureView("v", entity=Entity("k", key="k"), source=source,
                       features={"q": approx_quantiles(col("x"), wanted)})  # fmt: skip
    rows = [{"k": "k", "x": value, "at": i} for i, value in enumerate(values)]
    plan = ViewPlan.from_view("v", made, ("k",), ("q",))
    exact = answer(plan, rows, ("k",), 1_000)["q"][0]
    for found, value in zip(made.test(rows, at=1_000)["q"], exact, strict=True):
        assert found == value or abs(found - value) <= 0.01 * abs(value)
