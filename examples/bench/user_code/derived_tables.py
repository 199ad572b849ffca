"""Compares a derived table, without the leak check, with the same job in DuckDB and in Ray Data.

Both sides start a process, read the same Parquet files and write Parquet with Zstandard. The two
Ray jobs use the same running cluster. Tondo's time includes planning, validation and the commit.
"""

from __future__ import annotations

import os
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import nullcontext
from dataclasses import replace
from datetime import datetime
from pathlib import Path

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq

import tondo.features as f
from tondo.app.installation.cluster import LOOPBACK_ONLY_ENV
from tondo.app.installation.compose import Platform
from tondo.examples.bench.report import Json
from tondo.examples.bench.user_code import basket_steps
from tondo.features.derived.engines import Cluster
from tondo.features.derived.refresh import derive
from tondo.features.offline.iceberg import IcebergLake
from tondo.features.offline.lake import source_table_spec
from tondo.features.system.child_process import with_tondo_on_path
from tondo.features.system.ray_internals.start import start_private_ray

_LOADS = 20
_FIRST_ORDER_AT = 1_600_000_000_000_000
_SHARED_COLUMNS = {"order_id": int, "customer": str, "ordered_at": datetime}
_SQL = """
    SELECT order_id, customer, max(ordered_at) AS ordered_at, sum(price) AS total, count(*) AS items
    FROM lines GROUP BY order_id, customer
"""
_PLAIN_DUCKDB = f'''
import sys, duckdb
duckdb.execute("SET preserve_insertion_order = false")
duckdb.execute("CREATE VIEW lines AS FROM '%s/*.parquet'" % sys.argv[1])
duckdb.execute("""COPY ({_SQL}) TO '%s' (
    FORMAT parquet, COMPRESSION zstd, COMPRESSION_LEVEL 1, PER_THREAD_OUTPUT
)""" % sys.argv[2])
'''


def measure(platform: Platform, folder: Path, size: int) -> tuple[Json, dict[str, float | None]]:
    """Turns 20 loads of ``size`` order lines into baskets."""
    lake = IcebergLake(folder / "lake")
    # The first job on a cluster also starts Ray Data's shared actors, so one run is not enough.
    lines, runs = _load_lines(lake, size), 3 if size >= 100_000 else 2
    sql, ray_data = _measure_sql(lake, lines, runs), _measure_ray_data(lake, lines, runs)
    values = {"derived_input_rows": _LOADS * size, "derived_sql": sql, "derived_ray_data": ray_data}
    return values, {
        "derived_vs_duckdb": sql["derive_s"] / sql["plain_s"],
        "derived_with_id_check_vs_duckdb": sql["derive_with_id_check_s"] / sql["plain_s"],
        "derived_vs_ray_data": ray_data["derive_s"] / ray_data["plain_s"],
    }


def _measure_sql(lake: IcebergLake, lines: f.Source, runs: int) -> Json:
    source = _baskets("sql", f.Select(_SQL, inputs=[lines]))
    values = _compare(lake, source, None, ["-c", _PLAIN_DUCKDB], runs)
    start_time = time.perf_counter()
    derive(lake, replace(source, event_id="order_id"), full=True, check=False)
    return values | {"derive_with_id_check_s": time.perf_counter() - start_time}


def _measure_ray_data(lake: IcebergLake, lines: f.Source, runs: int) -> Json:
    if "ray" not in sys.modules:
        os.environ.update(with_tondo_on_path(os.environ) | LOOPBACK_ONLY_ENV)
    import ray

    from tondo.features.on_ray.derived import RayCluster

    source = _baskets("ray_data", f.RayData(basket_steps.to_baskets, inputs=[lines]))
    with nullcontext() if ray.is_initialized() else start_private_ray():
        cluster = RayCluster()
        script = [basket_steps.__file__, cluster.driver_options()["address"]]
        return _compare(lake, source, cluster, script, runs)


def _load_lines(lake: IcebergLake, size: int) -> f.Source:
    schema = {**_SHARED_COLUMNS, "price": float}
    lines = f.Source("lines", table="lake.lines", event_time="ordered_at", schema=schema)
    lake.create(source_table_spec(lines))
    rng = np.random.default_rng(0)
    for load in range(_LOADS):
        orders = load * (size // 4) + rng.integers(0, size // 4, size)
        columns = {
            "order_id": orders,
            "customer": pa.array(orders * 7_919 % 100_003).cast(pa.string()),
            "ordered_at": _FIRST_ORDER_AT + orders * 300_000 + rng.integers(0, 60_000_000, size),
            "price": rng.integers(1, 400, size) / 4,  # exact in any order of addition
        }
        lake.append(lines.table, pa.table(columns))
    return lines


def _baskets(name: str, code: f.Select | f.RayData) -> f.Source:
    schema = {**_SHARED_COLUMNS, "total": float, "items": int}
    return f.Source(
        name, table=f"lake.{name}", event_time="ordered_at", schema=schema, derived=code
    )


def _compare(
    lake: IcebergLake, source: f.Source, cluster: Cluster | None, script: Sequence[str], runs: int
) -> Json:
    plain_times, derive_times = [], []
    for run in range(runs):
        output = str(lake.root.parent / f"{source.name}-{run}")
        command = [sys.executable, "-P", *script, f"{lake.folder('lake.lines')}/data", output]
        start_time = time.perf_counter()
        subprocess.run(command, check=True, capture_output=True)
        plain_times.append(time.perf_counter() - start_time)
        start_time = time.perf_counter()
        derive(lake, source, full=True, check=False, cluster=cluster)
        derive_times.append(time.perf_counter() - start_time)
    expected = pq.read_table(output).sort_by("order_id")
    actual = lake.scan(source.table).sort_by("order_id")
    mismatches = sum(pc.sum(pc.not_equal(expected[n], actual[n])).as_py() for n in source.columns)
    return {"derive_s": min(derive_times), "plain_s": min(plain_times), "mismatches": mismatches}
