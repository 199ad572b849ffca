"""Benchmarks joined sources, in batch against two DuckDB ASOF joins and in streaming.

``batch`` computes the last price a user saw for each spine row, from 2M views and 1M price changes.
``stream`` processes card payments with and without a join to the card's limit, after one limit
change per ten payments.
"""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.installation.compose import Platform
from tondo.examples.bench.point_in_time import assert_values_close
from tondo.examples.bench.report import (
    Json,
    ResourceUsage,
    build_report,
    measure,
    resolve_size,
    run_in_new_process,
)
from tondo.examples.bench.stream import EVENTS_PER_S, BenchWorker, JoinedSourceData
from tondo.examples.bench.synthetic_payments import SEED, SOURCE, VIEW, PaymentGenerator
from tondo.features import Entity, Library, Source, col, last, resolve
from tondo.features.definitions.views import FeatureView
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.ingest import ingest
from tondo.features.offline.join import join_local
from tondo.features.offline.lake import source_table_spec
from tondo.features.offline.memory import MemoryLake
from tondo.features.stream.embedded import EmbeddedLog
from tondo.features.system.clock import SystemClock

EVENT_COUNT = 2_000_000
_STREAM_DIVISOR, _ENTITY_COUNT = 10, 1_000
_TIME_SPAN_US = 30 * 86_400_000_000

ITEM, USER = Entity("item", key="item", type=int), Entity("user", key="user", type=int)
PRICE_CHANGES = Source("changes", table="lake.changes", event_time="t", bucket_by="item",
                 schema={"item": int, "t": "time", "price": float})  # fmt: skip
PRICES_VIEW = FeatureView(
    "prices", entity=ITEM, source=PRICE_CHANGES, features={"price": last(col("price"))}
)
ITEM_VIEWS = Source(
    "seen",
    table="lake.seen",
    event_time="t",
    bucket_by="user",
    joins=[PRICES_VIEW],
    schema={"user": int, "item": int, "t": "time"},
)
LAST_PRICE_VIEW = FeatureView("taste", entity=USER, source=ITEM_VIEWS,
                    features={"price": last(col("prices__price"))})  # fmt: skip

LIMITS_SOURCE = Source("limits", table="lake.limits", stream="limits", event_time="at",
                schema={"card": str, "limit": float, "at": "time"})  # fmt: skip
LIMITS_VIEW = FeatureView("limits", entity=VIEW.entity, source=LIMITS_SOURCE,
                    features={"limit": last(col("limit"))})  # fmt: skip
JOINED_VIEW = replace(
    VIEW,
    source=replace(SOURCE, joins=[LIMITS_VIEW]),
    features={**VIEW.features, "last": last(col("limits__limit"))},
)


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs the batch and streaming benchmarks. ``size`` is the batch event count (min. 20,000)."""
    events = resolve_size(size, EVENT_COUNT, 20_000)
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as folder:
        batch = measure_batch(Path(folder), events)
        pause_s = platform.settings.stream.flush_s / 2
        baseline_usage, _ = _measure_stream(
            Path(folder, "bare"), events // _STREAM_DIVISOR, pause_s, VIEW
        )
        join_usage, delays_ms = _measure_stream(
            Path(folder, "joined"), events // _STREAM_DIVISOR, pause_s, JOINED_VIEW
        )
    return build_report(
        "joined",
        seed=SEED,
        baseline="DuckDB with two ASOF joins; the same stream without a join",
        values={
            "events": events,
            "batch_tondo_seconds": round(batch["tondo"].seconds, 3),
            "batch_duckdb_seconds": round(batch["duckdb"].seconds, 3),
            "events_per_s": round(events // _STREAM_DIVISOR / join_usage.seconds),
            "freshness_p99_ms": round(float(np.percentile(delays_ms, 99)), 1),
            "freshness_events_per_s": EVENTS_PER_S,
        },
        ratios={
            "batch_time_vs_duckdb": batch["tondo"].seconds / batch["duckdb"].seconds,
            "stream_rate_vs_no_join": baseline_usage.seconds / join_usage.seconds,
        },
        packages=("duckdb", "numpy", "pyarrow"),
    )


def measure_batch(folder: Path, events: int, runs: int = 1) -> dict[str, ResourceUsage]:
    """Joins the same files with both engines, each in its own process, and compares the values.

    Returns the run with the least CPU time for each engine.
    """
    rng = np.random.default_rng(SEED)

    def random_table(rows: int, **keys: int) -> pa.Table:
        times = pa.array(rng.integers(0, _TIME_SPAN_US, rows), pa.timestamp("us", tz="UTC"))
        return pa.table(
            {n: rng.integers(0, bound, rows) for n, bound in keys.items()} | {"t": times}
        )

    item_count, user_count = events // 100, events // 20
    changes = random_table(events // 2, item=item_count)
    changes = changes.append_column("price", pa.array(rng.gamma(2.0, 20.0, len(changes))))
    lake = IcebergLake(folder / "lake")
    for source, rows in (
        (PRICE_CHANGES, changes),
        (ITEM_VIEWS, random_table(events, user=user_count, item=item_count)),
    ):
        pq.write_table(rows, folder / f"{source.name}.parquet")
        ingest(lake, source, [folder / f"{source.name}.parquet"])
    pq.write_table(random_table(events // 10, user=user_count), folder / "spine.parquet")
    usage_by_engine = {
        engine: min(
            (run_in_new_process(join, folder) for _ in range(runs)), key=lambda usage: usage.cpu_s
        )
        for engine, join in {"tondo": _join_in_tondo, "duckdb": _join_in_sql}.items()
    }
    tondo_result, duckdb_result = (
        pq.read_table(folder / f"{engine}.parquet").sort_by(
            [("user", "ascending"), ("t", "ascending")]
        )
        for engine in usage_by_engine
    )
    assert_values_close(
        "price", tondo_result.column("taste__price"), duckdb_result.column("price"), allowed=1e-4
    )
    return usage_by_engine


def _join_in_tondo(folder: Path) -> ResourceUsage:
    plan, lake = (
        resolve(Library.from_definitions([LAST_PRICE_VIEW]), "taste:*"),
        IcebergLake(folder / "lake"),
    )
    spine, output_path = folder / "spine.parquet", folder / "tondo.parquet"
    return measure(lambda: join_local(plan, lake, spine, output_path, time_column="t"))[1]


def _join_in_sql(folder: Path) -> ResourceUsage:
    sql = f"""
        copy (
            with priced as (
                select s.user, s.t, c.price from read_parquet('{folder}/seen.parquet') s
                asof join read_parquet('{folder}/changes.parquet') c
                on s.item = c.item and s.t > c.t)
            select s.*, p.price from read_parquet('{folder}/spine.parquet') s
            asof left join priced p on s.user = p.user and s.t > p.t
        ) to '{folder}/duckdb.parquet' (format parquet, compression zstd)"""
    with duckdb.connect() as connection:
        return measure(lambda: connection.execute(sql))[1]


def _measure_stream(
    folder: Path, events: int, pause_s: float, view: FeatureView
) -> tuple[ResourceUsage, list[float]]:
    """Returns the time to catch up on a backlog, and freshness (ms) under open-loop load."""
    clock, lake = SystemClock(), MemoryLake()
    payments = PaymentGenerator(clock, _ENTITY_COUNT)
    lake.create(source_table_spec(LIMITS_SOURCE))
    with (
        EmbeddedLog(folder / "taps", 1, clock) as log,
        EmbeddedLog(folder / "limits", 1, clock) as limits_log,
    ):
        worker = BenchWorker(
            folder / "worker", log, payments, pause_s, view, JoinedSourceData(lake, limits_log)
        )
        limits_log.append(0, _generate_limit_changes(payments, events // 10))
        catch_up_usage = worker.catch_up(payments.rows(events))
        delays_ms = worker.freshness(payments, min(events, 3 * EVENTS_PER_S))
        worker.close()
    return catch_up_usage, delays_ms


def _generate_limit_changes(payments: PaymentGenerator, count: int) -> list[Mapping[str, object]]:
    rows = payments.rows(count)
    return [{"card": row["card"], "limit": row["amount"], "at": row["at"]} for row in rows]
