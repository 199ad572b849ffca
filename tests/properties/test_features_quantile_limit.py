"""All engines agree on quantiles below, at and above the number of values that stay exact."""

from __future__ import annotations

import math
import random
from dataclasses import replace
from typing import Any

import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features import engines, stream_scripts
from tests.support.features.history import plain, same
from tests.support.features.merged_views import random_event
from tests.support.features.oracle import answer
from tests.support.features.staged_tail import reference_cells
from tests.support.features.values import Value
from tondo.features.algebra.cell_merging import CellMerger
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.kernel import AS_OF_COLUMN, features_as_of
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.batch.view_test import events_table
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.reader import FeatureReader
from tondo.features.values.dtypes import to_arrow

X, N, MS, END = f.col("x"), f.col("n"), f.milliseconds(1), 300_000
FEATURES = {
    "median": f.median(X),
    "lowest": f.quantile(X, 0).over(240 * MS),
    "highest": f.quantile(X, 1).over(240 * MS, ending=40 * MS),
    "grouped": f.quantile(X, 0.3).over(480 * MS).by("s"),
    "integers": f.quantile(N * 3, 0.9),
}
VIEW = replace(engines.view(), features=FEATURES)
POOLS = {
    "latitudes": [40.71 + i / 10_000 for i in range(700)],
    "one bucket": [-40.4, -40.45, -40.6, math.nan],
    "ties": [float(i) for i in range(-300, 300)],
    "constant": [2024.0],
    "nan": [math.nan],
    "huge": [1.797e308, 1.796e308],
    "extremes": [math.nan, math.inf, -math.inf, -1.797e308, -0.0, 5e-324, 3e-310, 0.1],
}
pytestmark = pytest.mark.parametrize("pool", POOLS)


def create_rows(pool: str, size: int) -> list[dict[str, Any]]:
    """One entity's events before ``END``, in random order."""
    rng = random.Random(size)
    return [
        random_event(rng, 0)
        | {"a": "p", "b": 0, "at": time, "known": time, "seq": time, "s": rng.choice("uuuv")}
        | {"x": rng.choice(POOLS[pool]), "n": rng.randint(1_000, 1_100)}
        for time in rng.sample(range(END), size)
    ]


@pytest.mark.sampled
def test_kernel_matches_the_oracle(pool: str) -> None:
    """Windows grow past the limit, and shrink again."""
    rows = create_rows(pool, 200)
    times = [*sorted(row["at"] for row in rows)[99:103], *range(0, 2 * END, 60_000)]
    (plan,) = f.resolve(f.Library.from_definitions([VIEW]), "v:*").views
    keys = {"a": ["p"] * len(times), "b": [0] * len(times)}
    spine = pa.table({**keys, AS_OF_COLUMN: pa.array(times, to_arrow("time"))})
    result = features_as_of(plan, events_table(VIEW.source, rows), spine)
    for index, time in enumerate(times):
        expected = answer(plan, rows, ("p", 0), time)
        for name in FEATURES:
            assert same(plain(result.columns[name])[index], expected[name][0]), (name, time)


@pytest.mark.sampled
@pytest.mark.parametrize(("split", "size"), [(50, 100), (100, 101), (60, 170), (150, 300)])
def test_splitting_does_not_change_the_bytes(pool: str, split: int, size: int) -> None:
    """Cells are the same from events, columns, blocks, and merges in Python and C."""
    rows = create_rows(pool, size)
    events, algebra = events_table(VIEW.source, rows), ViewAlgebra(VIEW)
    others = [row | {"a": "q"} for row in create_rows("ties", 120)]
    both = events_table(VIEW.source, rows + others)
    cells = reference_cells(VIEW, both, END)
    assert list(tail_cells(VIEW, both, END)) == cells
    (key, cell), blocks = cells[0], (events[split:], events[:split])
    state, merger = EntityState(algebra.slots), CellMerger(algebra.slots, END)
    for block in blocks:
        tile_updates(algebra, block).apply_to({key: state})
        state = EntityState.load(algebra.slots, state.dump())
    state.settle(END)
    assert state.pack() == cell
    old, new = (reference_cells(VIEW, block, END)[0][1] for block in blocks)
    assert merger.merge(old, new) == cell


@pytest.mark.sampled
@pytest.mark.parametrize("size", [99, 100, 101, 330])
def test_stream_and_online_reader_match_the_oracle(pool: str, size: int) -> None:
    """The limit applies to the tail, the head and the request together."""
    source = replace(VIEW.source, stream="src", partitions=1)
    features = FEATURES | {"with_request": f.median(X).including_request()}
    view = replace(VIEW, source=source, features=features)
    service = f.resolve(f.Library.from_definitions([view]), "v:*")
    start, request = stream_scripts.START - END, {"a": "p", "b": 0, "x": 40.7}
    rows = [row | {"at": row["at"] + start, "known": None} for row in create_rows(pool, size)]
    with stream_scripts.world(stream_scripts.source(1, None, None), []) as world:
        world.source, world.views = source, (view,)
        for index, step in enumerate([("publish", 0, 0, True), ("restart",), ("land",)]):
            world.do(("append", 0, rows[index::3], 1))
            world.clock.advance(1)
            world.do(("step", 1_000, True))
            world.do(step)
        world.finish()
        time, landed = world.clock.now() + 1, world.landed(source.table)
        reader = FeatureReader(service, world.store, cache_us=0, clock=world.clock)
        (served,) = reader.read([request], [time])
    assert len(landed) == size
    (plan,) = f.resolve(f.Library.from_definitions([VIEW]), "v:*").views
    expected = answer(plan, landed, ("p", 0), time)
    with_request = [*landed, landed[0] | request]
    expected["with_request"] = answer(plan, with_request, ("p", 0), time)["median"]
    for output, *actual in zip(service.outputs, served.values, served.states, strict=True):
        assert engines.agrees(Value(*actual), expected[output.feature], True), output.ref
    events = [{name: row[name] for name in rows[0]} for row in landed]
    joined = view.test(events, time, request=request)
    assert same(joined["with_request"], expected["with_request"][0])
