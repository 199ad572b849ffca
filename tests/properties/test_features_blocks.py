"""A block has the values of single rows and of the oracle, and damaged cells give errors."""

import sys
from contextlib import suppress
from dataclasses import replace
from fractions import Fraction
from functools import cache
from math import ldexp
from random import Random
from types import SimpleNamespace

import numpy as np
import pyarrow as pa
import pytest
from hypothesis import Phase, example, given, settings
from hypothesis import strategies as st

import tondo.features as f
from tests.support.features.engines import OPTIONS, TIMES, agrees, events, state_of, view
from tests.support.features.entries import entry_of
from tests.support.features.oracle import answer
from tests.support.features.values import Value
from tests.support.logged import logged
from tondo.features.algebra.rows import unpack_values, with_own_objects
from tondo.features.algebra.view import ViewAlgebra, valid_events
from tondo.features.batch.view_test import events_table
from tondo.features.definitions.library import Library, resolve
from tondo.features.errors import DamagedData
from tondo.features.online.block_matrix import BlockColumn, matrix_bytes
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.entity_cells import EntityCells
from tondo.features.online.provenance import Head, Version
from tondo.features.online.reader import FeatureReader
from tondo.features.online.reads.views import ViewReader
from tondo.features.testing import ManualClock
from tondo.features.values.dtypes import to_arrow
from tondo.features.values.keys import key_bytes
from tondo.serving.inputs.degradation import NO_DEGRADATION
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import RespondingVersion, ScoreResult
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.training.package.batch_inputs import compile_batch
from tondo.training.package.columns import OTHER_CATEGORY, MatrixColumn, compile_rows, compile_table

KEYS = [{"a": a, "b": b} for a in ("p", "q", "unknown", None) for b in (0, 0, 1)]
LONG = 10**12


def plan_of(made, names=("*",)):
    library = Library()
    library.add(made, f.FeatureService("svc", [f"{made.name}:{name}" for name in names]))
    return resolve(library, "svc")


def stored(made, rows, cut):
    """Returns each entity's tail and two heads, and the first time at which they can be read."""
    algebra, cells = ViewAlgebra(made), {}
    rows = algebra.rows(valid_events(events_table(made.source, rows), made.source))
    rows = sorted(rows, key=lambda row: row.order[1])
    for key in {row.key for row in rows}:
        old, new = ([r for r in rows if r.key == key and (r.order[1] >= cut) == n] for n in (0, 1))
        cells[key] = []
        for part in (old, new[::2], new[1::2]):
            state = state_of(algebra, part)
            state.settle(cut if part is old else state.newest + 1)
            cells[key].append(
                (state.pack() if part is old else state.pack_head()) if part else None
            )
    return cells, max([cut, *(row.order[1] + 1 for row in rows)])


def read_all(plan, cells, cut, times, read_rows=FeatureReader.read):
    version, heads = Version("v", 1, cut, 2), (Head(1, None, LONG),) * 2

    def read(entities, at):
        blobs = (cells.get(key, [None] * 3) for _, key in entities)
        return [EntityCells(version, tail, tuple(rest), heads) for tail, *rest in blobs]

    reader = FeatureReader(plan, SimpleNamespace(read=read), cache_us=LONG, clock=ManualClock(0))
    return [read_rows(reader, KEYS, [time] * len(KEYS)) for time in times]


def read_one_by_one(reader, rows, times):
    return ServedBlock.from_rows([reader.read([row], times[:1])[0] for row in rows])


def log_of(plan, results):
    about = "r", RespondingVersion("m", 1), request_shape(plan), KEYS, 5
    scored = (ScoreResult([0.5] * len(KEYS), each, NO_DEGRADATION) for each in results)
    return repr(logged(*(PredictionEntry(*about, each, 9) for each in scored)).to_pylist())


@given(
    events(), TIMES, st.lists(st.integers(0, 30_000), min_size=1, max_size=3), OPTIONS, st.data()
)
def test_blocks_equal_single_rows_and_the_oracle(rows, cut, delays, options, data):
    made = view(**options)
    plan = plan_of(
        made, data.draw(st.lists(st.sampled_from([*made.features]), min_size=1, unique=True))
    )
    cells, start = stored(made, rows, cut)
    times, reader = [start + delay for delay in delays], ViewReader(plan.views[0])
    entry = entry_of(filter(None, cells.get(key_bytes(("p", 0)), ())), reader)
    reader.values(entry, times[-1])
    edges = entry.row.begins, entry.row.ends - 1, entry.row.ends, entry.row.begins - 1
    times += [time for time in edges if start <= time < LONG]

    results = read_all(plan, cells, cut, times)
    expected = read_all(plan, cells, cut, times, read_one_by_one)
    for blocks in zip(results, expected, strict=True):  # the first read of a key caches it
        assert len({repr([replace(row, tiers={}) for row in block]) for block in blocks}) == 1
    assert log_of(plan, results) == log_of(plan, expected)
    for time, served in zip(times, results, strict=True):
        assert [*served.patches] == [n for n, row in enumerate(served) if "error" in row.states]
        truth = answer(plan.views[0], rows, ("p", 0), time)
        for name, value in zip(reader.names, reader.values(entry, time), strict=True):
            if name in truth and name in plan.views[0].aggregations:
                assert agrees(Value(*value), truth[name], bool(entry.blobs)), name


@settings(phases=[Phase.generate])  # shrinking moves the damage
@given(events(), TIMES, OPTIONS, st.integers(0, 2**32))
def test_damaged_cells_give_values_or_errors(rows, cut, options, seed):
    made, random = view(**options), Random(seed)
    reader, (cells, start) = ViewReader(plan_of(made).views[0]), stored(made, rows, cut)
    for blobs in 20 * [*cells.values()]:
        blobs = [bytearray(blob) for blob in blobs if blob]
        blob = random.choice(blobs)
        place = random.randrange(len(blob))
        noise = random.choice([random.randbytes(1), b"\xff" * 8, b"\xc8" + b"\x7f" * 8, b""])
        blob[place : place + len(noise) if noise else None] = noise
        with suppress(DamagedData):
            values = reader.values(entry_of(map(bytes, blobs), reader), start)
            assert len(values) == len(reader.names)


@given(st.binary(max_size=60), st.integers(1, 3), st.integers(-1, 3))
def test_damaged_blocks_give_values_or_errors(data, width, column):
    with suppress(IndexError):
        values = unpack_values(data, [1.5])
        assert repr(unpack_values(*with_own_objects(data, [1.5]))) == repr(values)
    with suppress(IndexError, TypeError):
        columns = BlockColumn(column), BlockColumn(0, column, codes={})
        matrix_bytes(data, [1.5, ["a", None]], width, columns)


@given(st.integers(0, 2**32))
def test_the_matrix_of_sequences_is_that_of_training(seed):
    choice, schema = Random(seed).choice, {"a": str, "t": "time", "s": str, "x": float, "b": bool}
    source = f.Source("s", table="lake.s", event_time="t", schema=schema)
    features = {"seen": f.last_events(["s", "x", "b"], k=3), "newest": f.last(f.col("s"))}
    made = f.FeatureView("v", entity=f.Entity("e", key="a"), source=source, features=features)
    values = {"s": ["u", "v", "", "new", None], "x": [1.5, -1e300, None], "b": [True, False, None]}
    rows = [
        {"a": choice("ppq"), "t": time, **{name: choice(each) for name, each in values.items()}}
        for time in range(1, choice([2, 4, 9]))
    ]
    plan, (cells, start) = plan_of(made), stored(made, rows, 3)
    (block,) = read_all(plan, cells, 3, [start])
    known = choice([("v", "", "u"), ("u", OTHER_CATEGORY)])
    lists = [f"v__seen_{name}" for name in values]
    columns = [MatrixColumn(k, f.col(k), 3, known if k.endswith("s") else None) for k in lists]
    columns += [MatrixColumn(f"{name}.length", f.col(name).length()) for name in lists]
    columns.append(MatrixColumn("newest", f.col("v__newest"), None, known))
    prepare = compile_rows(plan, columns)
    matrix = compile_batch(plan, columns, None)(block)
    assert matrix.tobytes() == prepare(block.values()).tobytes()  # with the marks of new strings
    table = pa.table(
        {
            output.column: pa.array(each, to_arrow(output.dtype))
            for output, each in zip(plan.outputs, zip(*block.values(), strict=True), strict=True)
        }
    )
    np.testing.assert_array_equal(matrix, compile_table(plan, columns)(table))
    if matrix[:, 10].max() > 1:
        short = [MatrixColumn("x", f.col("v__seen_x"), 1)]
        with pytest.raises(DamagedData, match="the maximum in training was 1"):
            compile_batch(plan, short, compile_rows(plan, short))(block)


@cache
def sums():
    source = f.Source(
        "s", table="lake.s", event_time="t", schema={"a": str, "t": "time", "x": float}
    )
    features = {"sum": f.sum(f.col("x")), "mean": f.mean(f.col("x"))}
    made = f.FeatureView("v", entity=f.Entity("e", key="a"), source=source, features=features)
    return made, ViewReader(plan_of(made).views[0])


@given(
    st.lists(st.tuples(st.integers(-(2**53), 2**53), st.integers(0, 80)), min_size=1),
    st.sampled_from([-1_130, -1_074, -60, 0, 850]),
)
@example([(1, 70), (1, 17), (1, 0)], 0)
@example([(3, 70), (3, 17), (1, 0)], 0)
def test_sums_and_means_are_rounded_once(terms, exponent):
    (made, reader), numbers = sums(), [ldexp(m, e + exponent) for m, e in terms]
    cells, start = stored(made, [{"a": "p", "t": t, "x": x} for t, x in enumerate(numbers)], 2)
    entry = entry_of(filter(None, *cells.values()), reader)
    total = sum(map(Fraction, numbers))
    assert dict(zip(reader.names, reader.values(entry, start), strict=True)) == {
        "sum": (float(total), "value"),
        "mean": (float(total / len(numbers)), "value"),
    }


def test_a_large_request_lets_other_threads_run():
    """The interpreter switches threads whenever it starts a frame."""
    plan, frames = plan_of(sums()[0]), []
    store = SimpleNamespace(read=lambda keys, at: [EntityCells(Version("v", 1, 0))] * len(keys))
    reader = FeatureReader(plan, store, cache_us=LONG, clock=ManualClock(0))
    sys.setprofile(lambda frame, event, _: frames.append((frame.f_code.co_name, event)))
    try:
        rows, time = request_shape(plan).read({"rows": [{"entities": {"a": "p"}}] * 1_280}, 1)
        assert len(reader.read(rows, [time] * len(rows))) == 1_280
    finally:
        sys.setprofile(None)
    assert frames.count(("share_gil", "call")) == 3 * 10
