"""Served rows that offline can no longer make are not compared."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features import Entity, FeatureView, Source, count
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.consistency import REQUEST_TIME_COLUMN, LoggedRows, comparable_rows
from tondo.features.online.served import Position
from tondo.features.values.dtypes import to_arrow


def test_what_looks_back_to_events_that_are_gone_is_not_checked() -> None:
    """The source keeps ten days, whole ones; a window of a day reaches back by a day and a hop."""
    source = Source("s", table="lake.s", event_time="at", keep=10 * DAY,
                    schema={"k": str, "at": "time"})  # fmt: skip
    view = FeatureView("v", entity=Entity("k", key="k"), source=source, hop=HOUR,
                       features={"n": count().over(DAY)})  # fmt: skip
    lake, now, first = MemoryLake(), 100 * DAY + HOUR, 91 * DAY + HOUR
    lake.create(source_table_spec(source))
    times = [first - 1, first, now]
    spine = pa.table({"k": ["a"] * 3, REQUEST_TIME_COLUMN: pa.array(times, to_arrow("time"))})
    positions = [Position(1, time) for time in times]
    logged = LoggedRows(spine, {}, {"v": positions}, {"v__n": np.array([True, True, False])})
    plan = resolve(Library.from_definitions([view]), "v:*")
    checked = comparable_rows(plan, lake, logged, now).checked["v__n"]
    assert checked.tolist() == [False, True, False]
