"""Tables without times: their first load has always held, others hold from when they came."""

from __future__ import annotations

from dataclasses import replace
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pyarrow as pa
import pyarrow.csv as csv
import pytest

from tests.conftest import Tondo
from tondo.features import DefinitionError, Entity, FeatureView, Source, count, days, last
from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.errors import BadInput, Conflict
from tondo.features.language.expressions import col
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest, replace_range
from tondo.features.offline.lake import source_table_spec
from tondo.features.testing import ManualClock
from tondo.training.canvas import CanvasModel, RandomSplit, Spine, TimeSplit
from tondo.training.rows.spine import build_spine, spine_table

DEFINITIONS = """
import tondo.features as f

customers = f.Source("customers", table="lake.customers", schema={"id": str, "home": str})
customer = f.Entity("customer", key="id")
person = f.FeatureView(
    "person", entity=customer, source=customers, features={"home": f.last(f.col("home"))}
)
people = f.FeatureService("people", [person])
"""
CUSTOMERS = Source("customers", table="lake.customers", schema={"id": str, "bad": bool})
RISK = CanvasModel(
    family="shop.risk",
    service="people",
    spine=Spine(table="lake.customers", label="bad"),
    split=RandomSplit(by="id"),
)


def test_facts_hold_until_others_replace_them(tondo: Tondo, tmp_path: Path) -> None:
    """In joins for any time and online; the same file is a change if another came in between."""
    project, file, spine = tmp_path / "shop", tmp_path / "customers.csv", tmp_path / "spine.csv"
    project.mkdir()
    (project / "definitions.py").write_text(DEFINITIONS)
    plan = tondo("apply", project, "--yes").out
    assert "apply to all past timestamps" in plan
    now = datetime.now(UTC)
    times = [datetime(1950, 1, 1, tzinfo=UTC), now, now + timedelta(days=2)]
    csv.write_csv(pa.table({"id": ["a"] * 3, "event_time": times}), spine)

    def homes(home: str) -> list[str]:
        file.write_text(f"id,home\na,{home}\n")
        assert tondo("features", "ingest", "customers", file).code == 0
        out = tmp_path / f"{home}.csv"
        assert (
            tondo("features", "join", "--spine", spine, "--features", "people", "--out", out).code
            == 0
        )
        return csv.read_csv(out)["person__home"].to_pylist()

    assert homes("Oslo") == ["Oslo"] * 3
    assert homes("Bonn") == ["Oslo", "Oslo", "Bonn"]
    assert homes("Oslo") == ["Oslo", "Oslo", "Oslo"]
    assert tondo("features", "ingest", "customers", file).out.startswith("nothing to do")
    assert tondo("features", "materialize", "person").code == 0
    got = tondo("features", "get", "people", "--key", "id=a", "-o", "json").data
    assert got["values"] == {"person__home": "Oslo"}


def test_a_model_learns_from_the_latest_facts(tmp_path: Path) -> None:
    """Of each customer those of the last load that has it, however many rows it has there."""
    lake, clock = IcebergLake(tmp_path / "lake"), ManualClock(1_800_000_000_000_000)
    for number, text in enumerate(["a,true\nb,true\nb,false\n", "a,false\nc,true\n"]):
        file = tmp_path / f"{number}.csv"
        file.write_text(f"id,bad\n{text}")
        ingest(lake, CUSTOMERS, [file], clock=clock)
        clock.advance(60_000_000)
    rows = spine_table(RISK, lake)
    spine = build_spine(RISK, rows.scan(rows.latest(), ["id", "bad", ARRIVAL_COLUMN]), ())
    found = sorted(zip(spine["id"].to_pylist(), spine["__label"].to_pylist(), strict=True))
    assert found == [("a", 0.0), ("b", 0.0), ("b", 1.0), ("c", 1.0)]


@pytest.mark.parametrize(
    "more",
    [
        {"stream": "s"},
        {"lateness": 1},
        {"event_id": "id"},
        {"keep": days(9)},
        {"available_at": "t"},
    ],
    ids=str,
)
def test_event_options_require_event_time(more: dict[str, Any]) -> None:
    """The error says which column is missing."""
    with pytest.raises(DefinitionError, match="requires event_time="):
        Source("customers", table="lake.customers", **more)


@pytest.mark.parametrize(
    ("feature", "ttl"), [(count(), None), (last(col("bad")).over(days(1)), None), (None, days(1))]
)
def test_facts_are_not_counted(feature: Any, ttl: int | None) -> None:
    """Every load would be counted again, and a window needs to know when something happened."""
    features = {"x": last(col("bad")) if feature is None else feature}
    with pytest.raises(DefinitionError, match=r"has no event_time=, so v(:x)? cannot"):
        FeatureView("v", entity=Entity("c", key="id"), source=CUSTOMERS, features=features, ttl=ttl)


def test_times_cannot_be_taken_for_facts(tmp_path: Path) -> None:
    """Neither a table with times, nor a spine of one, nor a range of time."""
    lake = IcebergLake(tmp_path / "lake")
    dated = Source(
        "seen", table="lake.customers", event_time="at", schema={"id": str, "at": datetime}
    )
    lake.create(source_table_spec(dated))
    with pytest.raises(Conflict, match="event_time="):
        lake.create(source_table_spec(CUSTOMERS))
    lake.create(source_table_spec(replace(CUSTOMERS, table="lake.facts")))
    with pytest.raises(Conflict, match="without event_time="):
        lake.create(source_table_spec(replace(dated, table="lake.facts")))
    with pytest.raises(DefinitionError, match="splits its rows by time"):
        replace(RISK, split=TimeSplit((0, 1), (1, 2), (2, 3)))
    with pytest.raises(BadInput, match="has no time column"):
        spine_table(RISK, lake)
    with pytest.raises(BadInput, match="cannot replace a time range"):
        replace_range(lake, CUSTOMERS, [], (0, 1))
