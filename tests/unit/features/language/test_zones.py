"""``in_zone``: rows and columns both give the calendar parts that ``zoneinfo`` gives."""

from __future__ import annotations

from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from importlib import resources
from itertools import pairwise
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo, _common  # type: ignore[attr-defined]

import numpy as np
import pyarrow as pa
import pytest
from tzdata import IANA_VERSION

import tondo.features as f
from tondo.features.definitions.decoding import from_data
from tondo.features.definitions.serial import to_data
from tondo.features.durations import DAY, SECOND
from tondo.features.errors import ValueStateError
from tondo.features.language.compile_columns import compile_columns
from tondo.features.language.compile_row import compile_row
from tondo.features.language.types import infer_dtype
from tondo.features.language.zones import zone_names
from tondo.features.offline.memory import MemoryLake
from tondo.features.offline.training_set import build_training_set
from tondo.features.values.timestamps import to_epoch_micros

SCHEMA = {"t": "time", "zone": "str"}
EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
PARTS = ("year", "month", "day", "weekday", "hour", "minute", "second")
ZONES = ("America/New_York", "Europe/Dublin", "Asia/Kathmandu", "Australia/Lord_Howe",
         "America/St_Johns", "Pacific/Apia", "Africa/Monrovia", "UTC")  # fmt: skip


def zone_file(name: str) -> Any:
    """The zone's file in the ``tzdata`` package, opened."""
    return resources.files("tzdata").joinpath(f"zoneinfo/{name}").open("rb")


def transitions(name: str) -> list[int]:
    """The listed changes of the zone's clocks, in seconds."""
    with zone_file(name) as file:
        return list(_common.load_data(file)[1])


def evaluate(expr: f.Expr, times: Sequence[int | None], zones: Sequence[str | None]) -> list[Any]:
    """The values by rows, checked to equal those by columns; ``"error"`` for that state."""
    by_row, values = compile_row(expr, SCHEMA), []
    for time, zone in zip(times, zones, strict=True):
        try:
            values.append(by_row({"t": time, "zone": zone}, 0))
        except ValueStateError:
            values.append("error")
    columns = {"t": pa.array(times, pa.timestamp("us", "UTC")), "zone": pa.array(zones, pa.utf8())}
    column = compile_columns(expr, SCHEMA)(columns, columns["t"])
    errors = [False] * len(times) if column.errors is None else column.errors
    pairs = zip(column.values.to_pylist(), errors, strict=True)
    assert ["error" if error else value for value, error in pairs] == values
    return values


@pytest.mark.parametrize("name", ZONES)
def test_calendar_parts_equal_zoneinfo(name: str) -> None:
    """Around every listed change, through both changes of 2050, and from the year 2 to 9998."""
    times = [t * SECOND + step for t in transitions(name) for step in (-1, 0)]
    for month, day in ((3, 12), (3, 26), (4, 2), (10, 1), (10, 29), (11, 5)):
        start = to_epoch_micros(datetime(2050, month, day, tzinfo=UTC))
        times += range(start, start + 2 * DAY, 1800 * SECOND)
    first, last = (to_epoch_micros(datetime(year, 1, 1, tzinfo=UTC)) for year in (2, 9999))
    times += np.random.default_rng(0).integers(first, last, 200).tolist()
    with zone_file(name) as file:
        zone = ZoneInfo.from_file(file)
    local = [(EPOCH + timedelta(microseconds=time)).astimezone(zone) for time in times]
    for part in PARTS:
        expected = [t.weekday() if part == "weekday" else getattr(t, part) for t in local]
        expr = getattr(f.col("t").in_zone(name), part)()
        assert evaluate(expr, times, [None] * len(times)) == expected


def test_no_zone_changes_twice_within_a_day() -> None:
    """Columns rely on this when they look up an offset once per day."""
    assert min(b - a for name in zone_names() for a, b in pairwise(transitions(name))) > 86_400


def test_zone_from_a_column() -> None:
    """Null gives null; an unknown name or an overflow is an error in that row only."""
    noon = to_epoch_micros(datetime(2026, 7, 1, 12, tzinfo=UTC))
    times = [noon, noon, noon, noon, None, noon, 2**63 - 1]
    zones = ["Asia/Tokyo", "America/Denver", None, "Nowhere", "Nowhere", "Asia", "Asia/Tokyo"]
    expr = f.col("t").in_zone(f.col("zone")).hour()
    assert evaluate(expr, times, zones) == [21, 6, None, "error", None, "error", "error"]
    assert evaluate(expr, [], []) == []


def test_unknown_constant_zone_is_refused() -> None:
    """The hint names the zone that was probably meant."""
    with pytest.raises(f.DefinitionError, match="unknown time zone") as raised:
        f.col("t").in_zone("new york")
    assert "America/New_York" in raised.value.hint


def test_only_a_calendar_part_can_follow() -> None:
    """A local time that was stored or compared would be mistaken for UTC."""
    local = f.col("t").in_zone("Asia/Tokyo")
    for expr in (local, local - f.col("t"), local.cast(str), local.in_zone("UTC").hour()):
        with pytest.raises(f.DefinitionError, match="followed by a calendar part"):
            infer_dtype(expr, SCHEMA)


def test_stored_view_keeps_its_zone() -> None:
    """In a condition and on the query time."""
    source = f.Source("s", table="lake.s", event_time="t", schema={"k": str, "t": datetime})
    features = {
        "at_night": f.count().where(f.col("t").in_zone("Asia/Tokyo").hour() < 6),
        "weekday": f.query_time().in_zone("Pacific/Auckland").weekday(),
    }
    view = f.FeatureView("v", entity=f.Entity("k", key="k"), source=source, features=features)
    sunday = datetime(2026, 3, 1, 18, tzinfo=UTC)
    values = f.FeatureView.test(
        from_data(to_data(view)), [{"k": "a", "t": sunday}], sunday + timedelta(hours=1)
    )
    assert values == {"at_night": 1, "weekday": 0}


def test_a_training_set_records_the_database(tmp_path: Path) -> None:
    """Only if it uses zones, so that other sets keep their ids."""
    spine = pa.table({"event_time": [EPOCH]})
    for time, version in ((f.query_time(), None), (f.query_time().in_zone("UTC"), IANA_VERSION)):
        library = f.Library.from_definitions([f.RequestView("r", {}, {"hour": time.hour()})])
        built = build_training_set(f.resolve(library, "r:*"), MemoryLake(), spine, tmp_path)
        assert built.tzdata == version
