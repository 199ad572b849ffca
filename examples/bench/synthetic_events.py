"""Generates random events and spines for the join benchmarks."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.features import Entity, FeatureView, Library, Source, col, hours, last, resolve
from tondo.features import count as count_
from tondo.features import mean as mean_
from tondo.features import min as min_
from tondo.features import stddev as stddev_
from tondo.features import sum as sum_
from tondo.features.definitions.plan import ServicePlan
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest

SEED = 2013
COLUMNS = tuple(f"x{i}" for i in range(5))
WINDOWS_H = (1, 24, 168, 720)
_DAYS = 90
_ROW_GROUP_SIZE = 1 << 18
_SCHEMA: dict[str, Any] = {"k": int, "t": "time", **dict.fromkeys(COLUMNS, float)}
SOURCE = Source("events", table="lake.events", event_time="t", schema=_SCHEMA, bucket_by="k")
_VALUE_COLUMN = col(COLUMNS[0])
_AGGREGATIONS = {
    "count": count_(),
    "sum": sum_(_VALUE_COLUMN),
    "mean": mean_(_VALUE_COLUMN),
    "min": min_(_VALUE_COLUMN),
    "stddev": stddev_(_VALUE_COLUMN),
}


@dataclass(frozen=True, slots=True)
class JoinInput:
    """A join benchmark's input: a spine, plus events as both a Parquet file and a lake table."""

    folder: Path

    @property
    def events(self) -> Path:
        """The path of the unsorted Parquet file of events."""
        return self.folder / "events.parquet"

    @property
    def spine(self) -> Path:
        """The spine, with key ``k``, time ``t`` and row number ``n``."""
        return self.folder / "spine.parquet"

    @property
    def lake(self) -> IcebergLake:
        """The lake containing the ``lake.events`` table, which is bucketed by key."""
        return IcebergLake(self.folder / "lake")


def write_input(folder: Path, events: int, rows: int, keys: int) -> JoinInput:
    """Writes 90 days of random events and a spine with random timestamps for the same keys."""
    data = JoinInput(folder)
    folder.mkdir()
    rng = np.random.default_rng(SEED)
    columns = _random_keys_and_times(rng, events, keys)
    columns |= {name: rng.normal(size=events) for name in COLUMNS}
    pq.write_table(pa.table(columns), data.events, row_group_size=_ROW_GROUP_SIZE)
    ingest(data.lake, SOURCE, [data.events])
    spine = _random_keys_and_times(rng, rows, keys) | {"n": np.arange(rows)}
    pq.write_table(pa.table(spine), data.spine, row_group_size=_ROW_GROUP_SIZE)
    return data


def _random_keys_and_times(rng: np.random.Generator, size: int, keys: int) -> dict[str, Any]:
    times = rng.integers(0, _DAYS * 86_400_000_000, size)
    return {
        "k": rng.integers(0, keys, size),
        "t": pa.array(times, pa.timestamp("us", tz="UTC")),
    }


def plan_for_task(task: str) -> ServicePlan:
    """Returns the service plan for the ``latest`` or ``windowed`` task."""
    if task == "latest":
        features, hop = {name: last(col(name)) for name in COLUMNS}, None
    else:
        features, hop = {
            f"{name}_{width}h": aggregation.over(hours(width))
            for width in WINDOWS_H
            for name, aggregation in _AGGREGATIONS.items()
        }, 1  # fmt: skip
    entity = Entity("k", key="k", type=int)
    view = FeatureView("events", entity=entity, source=SOURCE, features=features, hop=hop)
    return resolve(Library.from_definitions([view]), "events:*")
