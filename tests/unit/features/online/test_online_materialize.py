"""What a materialization tells: that another one took its place, and which events it leaves out."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pyarrow as pa
import pytest

from tests.support.features.materialize import NAME, SOURCE, VIEW, bring, event, lake_of
from tondo.features.batch.view_test import events_table
from tondo.features.errors import Conflict
from tondo.features.offline.lake import OFFSET_COLUMN, PARTITION_COLUMN
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.provenance import Head, Version


def streamed(lake: MemoryLake, *events: dict[str, Any]) -> None:
    """Puts events into the lake as the stream's worker does, with their place in the log."""
    rows, places = events_table(SOURCE, events), range(len(events))
    rows = rows.append_column(PARTITION_COLUMN, pa.array([0 for _ in places], pa.int32()))
    lake.append(SOURCE.table, rows.append_column(OFFSET_COLUMN, pa.array(places, pa.int64())))


def test_concurrent_materialization_raises_conflict() -> None:
    """Another machine took the same number and wrote its tail: that one stays, whole."""
    lake, store = lake_of(event("a", 1.0, 10)), MemoryStore()

    def other_machine(version: Version) -> None:
        store.write_head(version, 0, [(b"x", b"")], Head(7, 150, 160))
        bring(lake, store, 200)

    with pytest.raises(Conflict, match="view 'v' was materialized concurrently by another process"):
        bring(lake, store, 100, start_heads=other_machine)
    assert [(v.number, v.cut) for v in store.versions(NAME)] == [(1, 200)]
    assert bring(lake, store, 300).version.number == 2


def test_events_of_files_since_the_cut_are_counted() -> None:
    """No head will have them; what was streamed, comes too late or has a heard id is no loss."""
    lake = lake_of(
        event("a", 1.0, 10, 99),
        event("a", 2.0, 20, 100),
        event("b", 4.0, 150, id="only here"),
        event("b", 4.0, 150, id="only here"),
        event("b", 8.0, 160, id="heard"),
        event("c", 1.0, 100, 5_101),
    )
    streamed(lake, event("b", 8.0, 160, id="heard"), event("c", 1.0, 170))
    assert bring(lake, MemoryStore(), 100).left_out == 2
    assert bring(lake, MemoryStore(), 200).left_out == 0


def test_without_a_stream_nothing_is_left_out_unseen() -> None:
    """The version's cut says how old it is, so its age is known to whoever reads it."""
    source = replace(SOURCE, stream=None)
    view = replace(VIEW, source=source)
    lake = lake_of(event("a", 1.0, 10), event("a", 1.0, 150))
    assert materialize(view, lake, MemoryStore(), 100, now=200).left_out == 0
