"""Served rows that offline can no longer make are not compared."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features import Entity, FeatureService, FeatureView, Source, count, ref
from tondo.features.definitions.library import Library, resolve
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.comparable import comparable_rows
from tondo.features.online.consistency import LoggedRows
from tondo.features.online.provenance import Version
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.features.online.served import Position
from tondo.features.online.view_ids import view_id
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


def test_only_the_outputs_that_read_a_stale_view_are_left_out() -> None:
    source = Source("s", table="lake.s", event_time="at", schema={"k": str, "at": "time"})
    a, b = (
        FeatureView(name, entity=Entity("k", key="k"), source=source, features={"n": count()})
        for name in "ab"
    )
    service = FeatureService("svc", [a, b, b.as_("c", key={"k": ref("a:n").cast(str)})])
    lake, spine = MemoryLake(), pa.table({"k": ["a"]})
    lake.create(source_table_spec(source))
    positions = {role: [Position(1, DAY)] for role in "abc"}
    rows = LoggedRows(spine, {}, positions, {f"{role}__n": np.array([True]) for role in "abc"})
    rows = comparable_rows(
        resolve(Library(), service), lake, rows, DAY, [Version(view_id(a), 1, DAY)]
    )
    assert [name for name, mask in rows.checked.items() if mask.all()] == ["b__n"]
    assert [*rows.left_out.values()] == [2]
