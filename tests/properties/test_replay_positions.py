"""The join at served positions gives what was served, and parses the log like a JSON parser."""

from __future__ import annotations

from typing import Any

import numpy as np
import orjson
import pyarrow as pa
import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.support.features.position_join import assert_joined_as_served
from tests.support.features.position_oracle import recompute_outputs
from tondo import features as f
from tondo.app.data.features.service.served_log import spine_from_log
from tondo.app.serving.replay.service.log_json import parse_positions, parse_spine
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN, source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.consistency import LoggedRows
from tondo.features.online.position_join import join
from tondo.features.online.recomputing.positions import AT_REQUEST_TIME, REQUEST_TIME_COLUMN
from tondo.features.online.served import Position
from tondo.features.testing import ManualClock

pytestmark = pytest.mark.thorough
TIME, SECOND = pa.timestamp("us", "UTC"), 1_000_000
INTEGERS = st.integers(-(2**63) + 1, 2**63 - 1) | st.integers(0, 120)
x = f.col("x")
FEATURES: list[dict[str, Any]] = [
    {"n": f.count(), "sum": f.sum(x).over(f.seconds(24)), "recent": f.max(x).over(f.events(2))},
    {"last": f.last(x)},
    {"step": f.sum(x - f.previous(x)), "values": f.last(x, k=2)},
]


def plan_of(view: Any) -> ServicePlan:
    return resolve(Library.from_definitions([view]), f"{view.name}:*")


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.parametrize("features", FEATURES)
@pytest.mark.parametrize("stream", [None, "events"])
@pytest.mark.parametrize(
    "ids", [{}, {"event_id": "id"}, {"event_id": "id", "duplicates_within": f.seconds(15)}]
)
def test_any_positions_give_the_values_of_the_consistency_check(
    seed: int,
    features: dict[str, Any],
    stream: str | None,
    ids: dict[str, Any],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """Files arrive between streamed events and repeat their ids, and positions move at random."""
    rng, size, requests = np.random.default_rng(seed), 60, 24
    monkeypatch.setattr(join, "TASK_REQUESTS", 7 if seed % 2 else 100)
    schema = {"key": int, "id": int, "x": int, "at": "time", "known": "time"}
    source = f.Source(
        "events",
        table="lake.events",
        event_time="at",
        available_at="known",
        stream=stream,
        schema=schema,
        **ids,
    )
    plan = plan_of(
        f.FeatureView(
            "v", entity=f.Entity("e", key="key", type=int), source=source, features=features
        )
    )
    known, is_loaded = np.arange(size) * SECOND, rng.random(size) < (0.3 if stream else 1)
    columns = {
        "key": rng.integers(0, 4, size),
        "id": np.where(is_loaded, np.arange(size) + rng.integers(-9, 9, size), np.arange(size)),
        "x": rng.integers(0, 100, size),
        "at": known + rng.integers(-9, 3, size) * SECOND,
        "known": known,
        PARTITION_COLUMN: pa.array(rng.integers(0, 2, size), mask=is_loaded),
        OFFSET_COLUMN: pa.array(np.arange(size), mask=is_loaded),
    }
    lake, spec = MemoryLake(ManualClock(0)), source_table_spec(source)
    events = pa.table(columns).select(spec.schema.names).cast(spec.schema)
    lake.create(spec)
    lake.append(source.table, events)
    spine = pa.table(
        {
            "key": pa.array(rng.integers(0, 5, requests), mask=rng.random(requests) < 0.1),
            REQUEST_TIME_COLUMN: pa.array(rng.integers(3, 14, requests) * 5 * SECOND, TIME),
        }
    )
    positions = [
        Position(n, n * 12 * SECOND, tuple(rng.integers(0, size, 2).tolist()) if stream else ())
        for n in rng.integers(1, 5, requests).tolist()
    ]
    expected = recompute_outputs(
        plan, lambda *_: events, LoggedRows(spine, {}, {"v": positions}, {})
    )
    values = {output.column: expected[output.column].combine_chunks() for output in plan.outputs}
    checked = dict.fromkeys(values, np.ones(requests, dtype=bool))
    assert_joined_as_served(plan, lake, LoggedRows(spine, values, {"v": positions}, checked))


POSITIONS = st.fixed_dictionaries(
    {"version": st.integers(0, 12), "cut": INTEGERS, "offsets": st.lists(INTEGERS, max_size=3)}
)


@given(st.lists(st.dictionaries(st.sampled_from(["a1", "a2", "b.c"]), POSITIONS), min_size=1))
def test_positions_are_parsed_in_any_layout(documents: list[dict[str, Any]]) -> None:
    texts = pa.chunked_array([["", *(orjson.dumps(each).decode() for each in documents)]])[1:]
    for role, positions in parse_positions(texts, ["a1", "a2", "b.c"]).items():
        for row, document in enumerate(documents):
            logged = document.get(role, {"version": AT_REQUEST_TIME, "cut": 0, "offsets": []})
            padding = [0] * (len(positions.offsets) - len(logged["offsets"]))
            assert (positions.versions[row], positions.cuts[row]) == (
                logged["version"],
                logged["cut"],
            )
            assert [each[row] for each in positions.offsets] == logged["offsets"] + padding


FIELDS = {
    "int": INTEGERS,
    "float": st.floats(),
    "str": st.text(),
    "bool": st.booleans(),
    "time": st.integers(-(10**15), 10**16),
}


@given(
    st.lists(
        st.fixed_dictionaries({}, optional={n: s | st.none() for n, s in FIELDS.items()}),
        min_size=1,
    )
)
def test_request_fields_are_parsed_exactly(requests: list[dict[str, Any]]) -> None:
    plan = plan_of(f.RequestView("r", request={n: n for n in FIELDS}, features={"x": f.col("int")}))
    texts = ["{}", *(orjson.dumps(each).decode() for each in requests)]
    log = pa.table({"entities": ["{}"] * len(texts), "request": texts, "at": [0] * len(texts)})[1:]
    assert repr(parse_spine(log, plan).to_pylist()) == repr(spine_from_log(log, plan).to_pylist())
