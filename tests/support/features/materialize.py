"""A lake with events, and a view to materialize from it."""

from __future__ import annotations

from typing import Any

from tondo.features import Entity, FeatureView, Source, col, count, last, mean
from tondo.features.batch.view_test import events_table
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.online.materialize import MaterializeOutcome, materialize
from tondo.features.online.memory import MemoryStore
from tondo.features.online.view_ids import view_id

SCHEMA = {"k": str, "x": float, "id": str, "at": "time", "known": "time"}
SOURCE = Source("src", table="lake.src", stream="src", event_time="at", available_at="known",
                schema=SCHEMA, event_id="id", lateness=5_000, partitions=2)  # fmt: skip
VIEW = FeatureView("v", entity=Entity("k", key="k"), source=SOURCE, features={
    "n": count(), "mean_w": mean(col("x")).over(6_000), "last": last(col("x")),
})  # fmt: skip
NAME = view_id(VIEW)


def event(
    k: str | None, x: float, at: int, known: int | None = None, **more: Any
) -> dict[str, Any]:
    """An event; known at once if nothing else is said."""
    return {"k": k, "x": x, "id": None, "at": at, "known": at if known is None else known, **more}


def lake_of(*events: dict[str, Any]) -> MemoryLake:
    """A lake with these events, if any."""
    lake = MemoryLake()
    lake.create(source_table_spec(SOURCE))
    if events:
        lake.append(SOURCE.table, events_table(SOURCE, events))
    return lake


def bring(lake: MemoryLake, store: MemoryStore, cut: int, **more: Any) -> MaterializeOutcome:
    """Materializes as of a cut that is now."""
    return materialize(VIEW, lake, store, cut, now=more.pop("now", cut), **more)
