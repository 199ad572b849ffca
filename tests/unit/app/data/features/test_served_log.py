"""What was served comes back from the prediction logs as it was served."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.logged import logged
from tests.unit.conftest import create_table
from tondo.app.data.features.service.served_log import (
    read_logged_rows,
    served_versions,
    spine_from_log,
)
from tondo.app.errors import BadInput
from tondo.app.models.runs.service.served_training import (
    SERVED_AT_COLUMN,
    SERVED_BY_COLUMN,
    build_served_frame,
)
from tondo.features import (
    Entity,
    FeatureService,
    FeatureView,
    RequestView,
    Source,
    col,
    count,
    histogram,
    last,
    mean,
    query_time,
    ref,
)
from tondo.features.definitions.library import Library, resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.shuffle import row_sample
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.consistency import LoggedRows
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.online.served import NOWHERE, Position, Served
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import LoadedModel, RespondingVersion, ScoreResult
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.training.canvas import CanvasModel, Spine, TimeSplit
from tondo.training.rows.spine import LABEL

SOURCE = Source("src", table="lake.src", stream="src", event_time="at", available_at="known",
                schema={"k": str, "b": int, "x": float, "s": str, "at": "time",
                        "known": "time"})  # fmt: skip
PAIR = Entity("pair", key=("k", "b"), type=(str, int))
VIEW = FeatureView("v", entity=PAIR, source=SOURCE, features={
    "n": count(), "mean": mean(col("x")), "at": last(col("at")), "texts": histogram(col("s")),
    "three": last(col("x"), k=3),
})  # fmt: skip
ASKED = RequestView("asked", request={"limit": float, "due": "time", "hard": bool}, features={
    "over": ref("v:mean") > col("limit"), "left": col("due") - query_time(), "hard": col("hard"),
})  # fmt: skip
VALUES = [3, 0.1, 77, {"u": 2, "v": 1}, [1.0, 0.5], True, -5e-5, False]
NOTHING: list[Any] = [None] * 8
SOMEWHERE = Position(3, 90, (7, 0))
ROW = {"k": "é", "b": -1, "limit": 0.5, "due": 50, "hard": False}
EMPTY_ROW = dict.fromkeys(ROW)


def plan(name: str = "svc") -> ServicePlan:
    """A service with every kind of value and field."""
    service = FeatureService(name, [VIEW, ASKED])
    return resolve(Library.from_definitions([VIEW, ASKED, service]), name)


class NoReader:
    """Nobody asks it."""

    def read(self, rows: Sequence[dict[str, object]], q: Sequence[int]) -> list[Served]:
        """Nothing."""
        return []


def model(family: str, of: ServicePlan) -> LoadedModel:
    """A model that reads a service."""
    return LoadedModel(
        RespondingVersion(family, 1),
        "d",
        request_shape(of),
        NoReader(),
        lambda rows: np.zeros((0, 0)),
        None,  # type: ignore[arg-type]
    )


def log(
    lake: MemoryLake,
    family: str,
    *rows: tuple[dict[str, Any], Served],
    name: str = "svc",
    id: str = "r",
) -> None:
    """Logs one answer with these rows, as a replica does."""
    loaded = model(family, plan(name))
    served = ServedBlock.from_rows([one for _, one in rows])
    scored = ScoreResult(
        [0.5] * len(rows), served, compute_degradation(loaded.plan.outputs, served)
    )
    entry = PredictionEntry(
        id, loaded.version, loaded.plan, [row for row, _ in rows], 101, scored, 7
    )
    create_table(lake, table_name(family), logged(entry))


def served(
    values: list[Any], at: int, states: str = "value", substitutes: str = "none",
    position: Position | None = SOMEWHERE,
) -> Served:  # fmt: skip
    """An answer to one row."""
    positions = {} if position is None else {"v": position}
    return Served(values, [states] * 8, [substitutes] * 8, positions, at)


def gathered(lake: MemoryLake) -> LoggedRows | None:
    """What any version was served of the service."""
    return read_logged_rows(lake, plan(), served_versions(lake, "svc"))


def test_rows_come_back_as_they_were_served() -> None:
    """Keys, fields, time, values, positions; nulls as nulls; what has no position is nowhere."""
    lake = MemoryLake()
    log(lake, "f", (ROW, served(VALUES, 100)), (EMPTY_ROW, served(NOTHING, 101, position=None)))
    logged = gathered(lake)
    assert logged is not None
    spine = logged.spine.set_column(
        5, REQUEST_TIME_COLUMN, logged.spine.column(REQUEST_TIME_COLUMN).cast(pa.int64())
    )
    spine = spine.set_column(3, "due", spine.column("due").cast(pa.int64()))
    assert spine.to_pylist() == [
        {**ROW, REQUEST_TIME_COLUMN: 100},
        {**EMPTY_ROW, REQUEST_TIME_COLUMN: 101},
    ]
    assert logged.positions == {"v": [SOMEWHERE, NOWHERE]}
    columns = list(logged.values.values())
    assert [c[1].as_py() for c in columns] == NOTHING
    first = [c.cast(pa.int64()) if pa.types.is_timestamp(c.type) else c for c in columns]
    found = [dict(c[0].as_py()) if pa.types.is_map(c.type) else c[0].as_py() for c in first]
    assert found == VALUES
    assert all(mask.tolist() == [True, True] for mask in logged.checked.values())


def test_a_new_field_is_null_in_older_rows() -> None:
    """Requests from before the service had it can still be read."""
    older = {"entities": ['{"k": "a", "b": 1}'], "request": ['{"limit": 0.5}'], "at": [100]}
    (row,) = spine_from_log(pa.table(older), plan()).to_pylist()
    assert row == {
        "k": "a",
        "b": 1,
        "limit": 0.5,
        "due": None,
        "hard": None,
        REQUEST_TIME_COLUMN: 100,
    }


def test_only_what_was_computed_is_checked() -> None:
    """Not errors, nor defaults in the place of a value; what is stale, empty or absent is."""
    lake = MemoryLake()
    rows = [
        served(VALUES, 100, states=states, substitutes=substitutes)
        for states, substitutes in [
            ("value", "none"),
            ("error", "none"),
            ("value", "stale"),
            ("error", "default"),
            ("empty", "none"),
            ("absent", "none"),
            ("expired", "none"),
        ]
    ]
    log(lake, "f", *((ROW, one) for one in rows))
    logged = gathered(lake)
    assert logged is not None
    for mask in logged.checked.values():
        assert mask.tolist() == [True, False, True, False, True, True, True]


def test_all_models_that_read_the_service_are_gathered() -> None:
    """Other services are left alone, in the same table and in others."""
    lake = MemoryLake()
    log(lake, "f", (ROW, served(VALUES, 100)))
    log(lake, "f", (ROW, served(VALUES, 200)), name="other")
    log(lake, "g", (ROW, served(VALUES, 300)), (EMPTY_ROW, served(NOTHING, 301)))
    without_features = pa.table({"service": ["svc"], "family": ["h"], "version": [1]})
    create_table(lake, "lake.predictions_h", without_features)
    logged = gathered(lake)
    assert logged is not None
    assert sorted(logged.spine.column(REQUEST_TIME_COLUMN).cast(pa.int64()).to_pylist()) == [
        100,
        300,
        301,
    ]
    assert len(logged.positions["v"]) == 3
    assert {len(column) for column in logged.values.values()} == {3}


def test_a_training_set_of_what_was_served_holds_the_very_values(tmp_path: Path) -> None:
    """Outcomes meet the request that they name; other versions, services and requests stay away."""
    lake, other = MemoryLake(), [4, 0.2, 78, {}, [2.0], False, 0.5, True]
    log(lake, "f", (ROW, served(VALUES, 100)), (ROW, served(other, 101)), id="both")
    log(lake, "f", (ROW, served(NOTHING, 102)), id="both")  # sent again: the first answer counts
    log(lake, "g", (ROW, served(VALUES, 103)), id="of another version")
    log(lake, "f", (ROW, served(VALUES, 104)), name="other", id="of another service")
    ids = ["both/1", "unknown", "both", "of another version", "of another service", None]
    _outcomes(lake, ids)
    model = CanvasModel(
        family="f.f", service="svc", spine=Spine("lake.paid", "t", "good", served="answer"),
        split=TimeSplit((0, 1), (1, 2), (2, 3)),
    )  # fmt: skip
    frame = build_served_frame(model, plan(), lake, {("f", 1)}, tmp_path)
    rows = pq.read_table(frame.paths[0])
    assert rows.column("answer").to_pylist() == ["both/1", "both"]
    assert rows.column(LABEL).to_pylist() == [0.0, 2.0]
    assert rows.column(SERVED_AT_COLUMN).cast(pa.int64()).to_pylist() == [101, 100]
    assert rows.column(SERVED_BY_COLUMN).to_pylist() == [1, 1]
    logged = lake.scan(table_name("f")).slice(0, 2)
    for output in plan().outputs:
        kept = rows.column(output.column).to_pylist()
        assert kept == logged.column(output.column).to_pylist()[::-1], output.column
    assert set(frame.record["snapshots"]) == {"lake.paid", table_name("f"), table_name("g")}
    with pytest.raises(BadInput, match="matches a logged request"):
        build_served_frame(model, plan(), lake, set(), tmp_path)


def _outcomes(lake: MemoryLake, ids: list[str | None]) -> None:
    """Labels 0, 1, … of the requests with these ids."""
    count, time = len(ids), pa.timestamp("us", tz="UTC")
    columns = {name: [ROW[name]] * count for name in ("k", "b", "limit", "hard")}
    times = pa.array(range(count)).cast(time)
    good = pa.array(range(count), pa.float64())
    rows = pa.table({**columns, "due": times, "t": times, "answer": ids, "good": good})
    create_table(lake, "lake.paid", rows)


@pytest.mark.parametrize("others", [False, True])
def test_nothing_was_logged(others: bool) -> None:
    """Neither at all nor of this service."""
    lake = MemoryLake()
    if others:
        log(lake, "f", (ROW, served(VALUES, 200)), name="other")
    assert gathered(lake) is None


def test_a_large_log_is_sampled(monkeypatch: pytest.MonkeyPatch) -> None:
    """It is spread over the whole time."""
    lake = MemoryLake()
    log(lake, "fam", *((ROW, served(VALUES, at=1_000 * number)) for number in range(200)))
    monkeypatch.setattr(row_sample, "MAX_SAMPLE_ROWS", 40)
    found = gathered(lake)
    assert found is not None
    times = found.spine.column(REQUEST_TIME_COLUMN).cast(pa.int64()).to_pylist()
    assert (len(times), found.omitted_rows) == (40, 160)
    assert min(times) < 20_000
    assert max(times) > 150_000
