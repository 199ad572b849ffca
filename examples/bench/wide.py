"""Compares materializing a view of 1,000 features with joining the same features.

The view has five aggregations of 50 columns over four windows. The events span the longest window,
with five for each entity, and the join has a row for each event. Both run in their own process.
"""

from __future__ import annotations

import tempfile
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

import tondo.features
from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import (
    Json,
    ResourceUsage,
    build_report,
    measure,
    resolve_size,
    run_in_new_process,
)
from tondo.features import Entity, FeatureView, Library, Source, col, days, resolve
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest
from tondo.features.offline.join import join_local
from tondo.features.online.lmdb import LmdbStore
from tondo.features.online.materialize import materialize

EVENT_COUNT = 17_000
SEED = 0
_EVENTS_PER_ENTITY = 5
_COLUMNS = [f"x{number}" for number in range(50)]
_WINDOW_DAYS = (1, 7, 30, 90)
_END_TIME = days(_WINDOW_DAYS[-1])
_AGGREGATIONS = ("sum", "mean", "min", "max", "stddev")

SOURCE = Source("events", table="lake.events", event_time="t",
                schema={"k": int, "t": "time", **dict.fromkeys(_COLUMNS, float)})  # fmt: skip
VIEW = FeatureView(
    "wide",
    entity=Entity("k", key="k", type=int),
    source=SOURCE,
    features={
        f"{name}_{kind}_{length}d": getattr(tondo.features, kind)(col(name)).over(days(length))
        for name in _COLUMNS
        for kind in _AGGREGATIONS
        for length in _WINDOW_DAYS
    },
)


def run(platform: Platform, size: int | None = None) -> Json:
    """Joins and materializes ``size`` events. Raises BadInput for fewer than 100."""
    events = resolve_size(size, EVENT_COUNT, 100)
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as name:
        folder = Path(name)
        _write_input(folder, events)
        join_usage, materialize_usage = (
            run_in_new_process(_measure_join, folder),
            run_in_new_process(_measure_materialization, folder),
        )
    return build_report(
        "wide",
        seed=SEED,
        baseline="a point-in-time join of the same features, with one row per event",
        values={
            "events": events,
            "features": len(VIEW.features),
            "join_seconds": round(join_usage.seconds, 3),
            "online_seconds": round(materialize_usage.seconds, 3),
            "online_peak_memory_bytes": materialize_usage.peak_memory_bytes,
        },
        ratios={"online_time_vs_join": materialize_usage.seconds / join_usage.seconds},
        packages=("numpy", "pyarrow", "lmdb"),
    )


def _write_input(folder: Path, events: int) -> None:
    rng = np.random.default_rng(SEED)
    times = pa.array(rng.integers(0, _END_TIME, events), pa.timestamp("us", tz="UTC"))
    spine = {"k": rng.integers(0, events // _EVENTS_PER_ENTITY, events), "t": times}
    values = {name: rng.normal(size=events) for name in _COLUMNS}
    pq.write_table(pa.table(spine), folder / "spine.parquet")
    pq.write_table(pa.table(spine | values), folder / "events.parquet")
    ingest(IcebergLake(folder / "lake"), SOURCE, [folder / "events.parquet"])


def _measure_join(folder: Path) -> ResourceUsage:
    plan, lake = resolve(Library.from_definitions([VIEW]), "wide:*"), IcebergLake(folder / "lake")
    spine, output_path = folder / "spine.parquet", folder / "joined.parquet"
    return measure(lambda: join_local(plan, lake, spine, output_path, time_column="t"))[1]


def _measure_materialization(folder: Path) -> ResourceUsage:
    lake, store = IcebergLake(folder / "lake"), LmdbStore(folder / "online")
    return measure(lambda: materialize(VIEW, lake, store, _END_TIME, now=_END_TIME))[1]
