"""The consistency check names impure functions, and does not mistake their outages for skew."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import numpy as np
import pyarrow as pa
import pytest

import tondo.features as f
from tests.support.features.function_streams import CLICKS, USER, Streams, Switch, plan_of
from tondo.features.offline.events import open_event_table
from tondo.features.online.consistency import ConsistencyReport, LoggedRows
from tondo.features.online.function_check import check_with_functions
from tondo.features.online.reader import FeatureReader
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.online.recomputing.rejoined import rejoin_events
from tondo.features.user_code.process_cache import current_cache

pytestmark = pytest.mark.thorough
N, USES = f.col("n"), ["event", "derived", "request", "joined"]


@pytest.fixture(autouse=True)
def _end_processes() -> Iterator[None]:
    yield
    current_cache().close()


@f.function
def negate(n: int) -> int:
    return -n


def serve(folder: Path, function: Any, use: str) -> Callable[[], ConsistencyReport]:
    """Serves two requests with the features "value", "honest" and "plain". Returns their check."""
    features = {"honest": f.sum(negate(N)), "plain": f.count()}
    members: list[Any] = []
    if use == "request":
        members.append(f.RequestView("r", request={"n": int}, features={"value": function(N)}))
    elif use == "joined":
        inner = f.FeatureView("i", entity=USER, source=CLICKS, features={"x": f.sum(function(N))})
        buys = replace(CLICKS, name="buys", table="lake.buys", stream="buys", joins=[inner])
        value = f.count().where(f.col("i__x") > 0) + f.sum(f.col("i__x").fill_null(0))
        members.append(f.FeatureView("j", entity=USER, source=buys, features={"value": value}))
    else:
        features["value"] = f.sum(function(N)) if use == "event" else function(f.sum(N))
    members.append(f.FeatureView("v", entity=USER, source=CLICKS, features=features))
    views, plan = [m for m in members if isinstance(m, f.FeatureView)], plan_of(*members)
    requests: list[Any] = [{"k": "a", "n": 1}, {"k": "b", "n": 5}]
    with closing(Streams(folder, *views)) as streams:
        for source in reversed(streams.sources):
            for request in requests:
                streams.push(request["n"], source=source, key=request["k"])
        for view in views:
            with patch("tondo.features.user_code.calls.spot_check"):  # as if it missed the rows
                streams.materialize(view)
    reader = FeatureReader(plan, streams.store, cache_us=0, clock=streams.clock)
    served = [reader.read([request], [streams.clock.now()])[0] for request in requests]
    assert {state for each in served for state in each.states} == {"value"}
    times = pa.array([each.at for each in served], pa.timestamp("us", "UTC"))
    rows = LoggedRows(
        pa.Table.from_pylist(requests).append_column(REQUEST_TIME_COLUMN, times),
        {o.column: pa.array([s.values[i] for s in served]) for i, o in enumerate(plan.outputs)},
        {view.role: [each.positions[view.role] for each in served] for view in plan.views},
        {output.column: np.ones(len(served), bool) for output in plan.outputs},
    )
    tables = {name: open_event_table(each, streams.lake) for name, each in streams.sources.items()}
    sources = {name: partial(table.pieces, table.latest()) for name, table in tables.items()}
    return partial(check_with_functions, plan, sources, rows, partial(rejoin_events, streams.lake))


def impure_functions(path: str) -> dict[str, Any]:
    def new_list() -> list[int]:
        return []

    def read_file() -> int:
        return int(Path(path).read_text())

    @f.function
    def clock(n: int) -> int:
        return time.time_ns() // 1_000

    @f.function(batch=True)
    def batch(numbers: list[int]) -> list[int]:
        return [max(numbers) - n for n in numbers]

    @f.function(load=new_list)
    def state(earlier: list[int], n: int) -> int:
        earlier.append(n)
        return len(earlier)

    @f.function(load=read_file)
    def file(rate: int, n: int) -> int:
        return rate * n

    return {"clock": clock, "batch": batch, "state": state, "file": file}


@pytest.mark.parametrize("use", USES)
@pytest.mark.parametrize("name", ["clock", "batch", "state", "file"])
def test_an_impure_function_is_named(tmp_path: Path, name: str, use: str) -> None:
    (tmp_path / "rate").write_text("2")
    check = serve(tmp_path, impure_functions(str(tmp_path / "rate"))[name], use)
    (tmp_path / "rate").write_text("3")
    report = check()
    (column,) = (each.column for each in report.at_position if each.mismatches)
    (cause,) = report.causes
    assert column.endswith("__value")
    assert f"{column} is function {name!r}" in cause
    assert "negate" not in cause


@pytest.mark.parametrize("use", USES)
def test_outages_leave_out_only_the_values_of_their_function(tmp_path: Path, use: str) -> None:
    switch = Switch(tmp_path, time_limit=f.seconds(1))
    check = serve(tmp_path, switch.double, use)
    report = check()
    assert (report.values, report.mismatches, report.causes) == (6, 0, ())
    for mode in ("unavailable", "hang"):
        switch.set(mode)
        report = check()
        assert (report.rows, report.values, report.mismatches, report.causes) == (2, 4, 0, ())
        ((reason, count),) = report.left_out.items()
        assert ("double" in reason, count) == (True, 2)
        assert bool(report.unchecked) == (mode == "unavailable")
