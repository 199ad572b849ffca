"""A join of a few rows skips old files, and gives the same values as if it read them all."""

from __future__ import annotations

from unittest.mock import patch

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

import tondo.features as f
from tests.support.features.oracle import joined
from tondo.features.batch.view_test import events_table
from tondo.features.durations import DAY, HOUR
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.join import join_local
from tondo.features.offline.joining import engine
from tondo.features.offline.lake import source_table_spec

OPTIONS = {
    "no id": {},
    "id": {"event_id": "id"},
    "window": {"event_id": "id", "duplicates_within": f.days(2)},
    "late": {"event_id": "id", "available_at": "seen"},
}


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("options", OPTIONS)
def test_old_files_are_skipped(tmp_path, options, seed):
    schema = {"id": int, "user": int, "x": float, "t": "time", "seen": "time"}
    source = f.Source("s", table="lake.s", event_time="t", schema=schema, **OPTIONS[options])
    features = {"n": f.count().over(f.days(2)), "x": f.max(f.col("x")).over(f.days(1))}
    view = f.FeatureView(
        "v", entity=f.Entity("user", key="user", type=int), source=source, features=features
    )
    plan, random = f.resolve(f.Library.from_definitions([view]), "v:*"), np.random.default_rng(seed)
    lake, events = IcebergLake(tmp_path / "lake"), []
    lake.create(source_table_spec(source))
    for day in range(12):
        times = (day * DAY + random.integers(0, DAY, 20)).tolist()
        ids = day * 20 + np.arange(20) - (random.random(20) < 0.2) * random.integers(0, 70, 20)
        rows = [
            {"id": n, "user": t % 2, "x": float(t % 97), "t": t, "seen": t + t % 30 * HOUR}
            for n, t in zip(ids.tolist(), times, strict=True)
        ]
        lake.append("lake.s", events_table(source, rows))
        events += rows
    spine = [{"user": k % 2, "event_time": 11 * DAY + k * 4 * HOUR} for k in range(6)]
    types = pa.schema({"user": pa.int64(), "event_time": pa.timestamp("us", "UTC")})
    for limit in (10, 230):  # in stages, and in memory
        with (
            patch.object(engine, "IN_MEMORY_ROWS", limit),
            patch.object(engine, "recent_files", wraps=engine.recent_files) as find,
        ):
            join_local(plan, lake, pa.Table.from_pylist(spine, types), tmp_path / "out.parquet")
        assert engine.recent_files(*find.call_args.args).rows <= 160
        rows = pq.read_table(tmp_path / "out.parquet", columns=["v__n", "v__x"]).to_pylist()
        assert rows == [joined(plan, {"s": events}, row, row["event_time"]) for row in spine]
