"""One file adds an aggregation to joins, materialization, streams and serving."""

import random
import sys
from importlib import import_module

import pytest

import tondo.features as f
from tondo.features import aggregations
from tondo.features.algebra.state import EntityState
from tondo.features.algebra.view import ViewAlgebra
from tondo.features.batch.tile_updates import tile_updates
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.plan import ViewPlan
from tondo.features.language import aggregation_kinds
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.loading.tail_cells import tail_cells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.reads.views import ViewReader

MODULE = "tondo.features.aggregations.spread"
SOURCE = """
import pyarrow.compute as pc

from tondo.features.aggregations import engines
from tondo.features.algebra.interface import Algebra
from tondo.features.batch.sums import AggregateResult
from tondo.features.language.aggregation_arguments import build_aggregation
from tondo.features.language.aggregation_kinds import NUMBERS, AggregationKind

def spread(value):
    return build_aggregation("spread", value)

class Extremes(Algebra):
    def empty(self): return []
    def add(self, partial, value, order): return self.merge(partial, [value])
    def merge(self, a, b): return [min(a + b), max(a + b)] if a or b else []
    def finish(self, partial): return partial[1] - partial[0] if partial else None
    def write(self, partial, out): out.value(partial)
    def read(self, data): return data.value()

def kernel(slot, values):
    high, low = (engines.min_or_max(k, values.intervals, values.column) for k in ("max", "min"))
    return AggregateResult(pc.subtract(high.values, low.values))

KIND = AggregationKind(accepts=NUMBERS, algebra=lambda spec, dtype: Extremes(), kernel=kernel)
"""


@pytest.fixture
def spread(tmp_path, monkeypatch):
    (tmp_path / "spread.py").write_text(SOURCE)
    monkeypatch.setattr(aggregations, "__path__", [*aggregations.__path__, str(tmp_path)])
    aggregation_kinds._names.cache_clear()
    yield import_module(MODULE).spread
    del sys.modules[MODULE]
    aggregation_kinds._names.cache_clear()
    aggregation_kinds._load.cache_clear()


def test_all_engines_compute_it(spread):
    rng, second = random.Random(0), f.seconds(1)
    schema = {"k": str, "x": int, "at": "time"}
    source = f.Source("s", table="lake.s", event_time="at", schema=schema)
    features = {"all": spread(f.col("x")), "recent": spread(f.col("x")).over(f.seconds(12))}
    view = f.FeatureView("v", entity=f.Entity("e", key="k"), source=source, features=features)
    rows = [{"k": "a", "x": rng.randrange(1_000), "at": n * int(second)} for n in range(30)]
    cut, now = 24 * int(second), 30 * int(second)
    numbers = [row["x"] for row in rows]
    expected = {"all": max(numbers) - min(numbers), "recent": max(numbers[18:]) - min(numbers[18:])}

    joined = view.test(rows, at=now, key={"k": "a"})
    assert {name: joined[name] for name in expected} == expected

    ((key, tail),) = tail_cells(view, events_table(source, rows[:24]), cut)
    head = EntityState((algebra := ViewAlgebra(view)).slots)
    tile_updates(algebra, events_table(source, rows[24:])).apply_to({key: head})
    reader = ViewReader(ViewPlan.from_view("v", view, ("k",), tuple(features)))
    cells = EntityCells(Version("v", 1, cut, 1), tail, (head.pack_head(),), (Head(6, None, now),))
    values = zip(reader.names, reader.values(reader.decode(cells, now), now), strict=True)
    assert {name: value for name, (value, _) in values} == expected


def test_an_unknown_kind_imports_nothing():
    for name in ("engines", "__init__", "..testing", "spread"):
        assert name not in aggregation_kinds.KINDS
