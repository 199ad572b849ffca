"""Compares the point-in-time join with DuckDB and Feast, on a year of flights and random events.

The flights are joined in memory, and every value is compared. Random events are joined from files
to a file, with each engine in its own process, and their values are compared to 12 digits.
"""

from __future__ import annotations

import tempfile
from collections.abc import Callable
from pathlib import Path
from typing import Any

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.installation.compose import Platform
from tondo.examples.bench.flights_join import join_flights
from tondo.examples.bench.processes import run_engine
from tondo.examples.bench.report import (
    Json,
    build_report,
    measure,
    resolve_size,
    run_in_new_process,
)
from tondo.examples.bench.synthetic_events import (
    COLUMNS,
    SEED,
    WINDOWS_H,
    JoinInput,
    plan_for_task,
    write_input,
)
from tondo.features.offline.join import join_local

EVENT_COUNT = 10_000_000
"""The event count. Spines have a fifth as many rows (latest values) or a tenth (windows)."""
_SPARSE_EVENTS_PER_KEY, _DENSE_EVENTS_PER_KEY = 10, 100
"""Events per key. Feast gets the lower count because it joins each row to all earlier events."""
_TOLERANCE = 1e-12
_MAX_TIE_FRACTION = 1e-4
"""The fraction of rows whose latest values may differ: SQL does not order simultaneous events."""
_FEAST_SCRIPT = Path(__file__).parent / "arms" / "feast_join.py"
_NO_FEAST_MESSAGE = (
    "not measured: set bench.feast_python to an interpreter with feast[duckdb] installed"
)
_SQL_FUNCTIONS = {
    "count": "count", "sum": "sum", "mean": "avg", "min": "min", "stddev": "stddev_samp",
}  # fmt: skip


def run(platform: Platform, size: int | None = None) -> Json:
    """Runs the join benchmarks with ``size`` random events.

    The Feast ratios are null unless ``bench.feast_python`` is set. Raises BadInput
    below 1,000 events, Unavailable if an engine fails.
    """
    events, feast_python = (
        resolve_size(size, EVENT_COUNT, 1_000),
        platform.settings.bench.feast_python,
    )
    flights_values, flights_ratio = join_flights()
    with tempfile.TemporaryDirectory(prefix="tondo-bench-") as folder:
        small_results, large_results = measure_latest_joins(Path(folder), events, feast_python)
        windowed_input = write_input(
            Path(folder, "windowed"), events, events // 10, keys=events // _DENSE_EVENTS_PER_KEY
        )
        windowed_results = _compare_with_duckdb(windowed_input, "windowed")
    tondo_stats = large_results["tondo"]
    return build_report(
        "point-in-time",
        seed=SEED,
        baseline="equivalent SQL in DuckDB; Feast's historical feature retrieval",
        values={
            **flights_values,
            "events": events,
            "spine_rows": events // 5,
            "rows_per_s": round(events // 5 / tondo_stats["seconds"]),
            "peak_memory_bytes": tondo_stats["peak_memory_bytes"],
            "small_peak_memory_bytes": small_results["tondo"]["peak_memory_bytes"],
            "duckdb_peak_memory_bytes": large_results["duckdb"]["peak_memory_bytes"],
            "windowed_peak_memory_bytes": windowed_results["tondo"]["peak_memory_bytes"],
            "windowed_features": len(plan_for_task("windowed").outputs),
            **_seconds("", large_results),
            **_seconds("small_", small_results),
            **_seconds("windowed_", windowed_results),
            "feast": "measured" if feast_python else _NO_FEAST_MESSAGE,
        },
        ratios={
            "flights_time_vs_duckdb": flights_ratio,
            "time_vs_duckdb": _time_ratio(large_results, "duckdb"),
            "time_vs_feast": _time_ratio(large_results, "feast"),
            "small_time_vs_duckdb": _time_ratio(small_results, "duckdb"),
            "small_time_vs_feast": _time_ratio(small_results, "feast"),
            "windowed_time_vs_duckdb": _time_ratio(windowed_results, "duckdb"),
        },
        packages=("duckdb", "numpy", "pyarrow"),
    )


def measure_latest_joins(
    folder: Path, events: int, feast_python: str = "", runs: int = 1
) -> tuple[dict[str, Json], dict[str, Json]]:
    """Returns each engine's results for a small and a large join of latest values.

    Tondo and DuckDB run ``runs`` times, and the run with the least CPU time counts.
    """
    return (
        _measure_latest(folder / "small", events // 5, 10, feast_python, runs),
        _measure_latest(folder / "large", events, 5, feast_python, runs),
    )


def _measure_latest(
    folder: Path, events: int, events_per_row: int, feast_python: str, runs: int
) -> dict[str, Json]:
    """Benchmarks a latest-value join on five columns, with few events per key."""
    data = write_input(
        folder, events, events // events_per_row, keys=events // _SPARSE_EVENTS_PER_KEY
    )
    results = _compare_with_duckdb(data, "latest", max_mismatch_rate=_MAX_TIE_FRACTION, runs=runs)
    if feast_python:
        command = [feast_python, str(_FEAST_SCRIPT), str(folder), str(folder / "feast.parquet")]
        results["feast"] = run_engine("Feast", command)
    return results


def _compare_with_duckdb(
    data: JoinInput, task: str, max_mismatch_rate: float = 0.0, runs: int = 1
) -> dict[str, Json]:
    """Joins with both engines and compares all values; returns the time and memory of each."""
    results, files = {}, {}
    for engine, join in {"tondo": _join_in_tondo, "duckdb": _join_in_sql}.items():
        files[engine] = data.folder / f"{engine}.parquet"
        all_stats = [run_in_new_process(join, data, task, files[engine]) for _ in range(runs)]
        results[engine] = min(all_stats, key=lambda stats: stats["cpu_s"])
    names = [output.column for output in plan_for_task(task).outputs]
    tondo_table = pq.read_table(files["tondo"], columns=names)
    duckdb_table = pq.read_table(files["duckdb"], columns=["n", *names]).sort_by("n")
    for name in names:
        assert_values_close(
            name, tondo_table.column(name), duckdb_table.column(name), max_mismatch_rate
        )
    return results


def _join_in_tondo(data: JoinInput, task: str, output_path: Path) -> Json:
    """Runs Tondo's join locally, like ``tondo features join`` without a cluster."""
    plan = plan_for_task(task)
    return _measure_join(
        lambda: join_local(plan, data.lake, data.spine, output_path, time_column="t")
    )


def _join_in_sql(data: JoinInput, task: str, output_path: Path) -> Json:
    """Runs the point-in-time join in DuckDB on all cores."""
    sql = _windowed_sql(data) if task == "windowed" else _latest_sql(data)
    with duckdb.connect() as connection:
        return _measure_join(
            lambda: connection.execute(
                f"copy ({sql}) to '{output_path}' (format parquet, compression zstd)"
            )
        )


def _measure_join(join: Callable[[], object]) -> Json:
    usage = measure(join)[1]
    return {
        "seconds": usage.seconds,
        "cpu_s": usage.cpu_s,
        "peak_memory_bytes": usage.added_memory_bytes,
    }


def _latest_sql(data: JoinInput) -> str:
    """Returns an ASOF join that selects the latest event before each spine row."""
    columns = ", ".join(f"e.{name} as events__{name}" for name in COLUMNS)
    return f"""
        select s.*, {columns}
        from read_parquet('{data.spine}') s
        asof left join read_parquet('{data.events}') e on s.k = e.k and s.t > e.t"""


def _windowed_sql(data: JoinInput) -> str:
    """Returns SQL that computes RANGE windows over the union of the spine and the events."""
    frame = "range between interval {0} hour preceding and interval 1 microsecond preceding"
    windows = ", ".join(
        f"w{width} as (partition by k order by t {frame.format(width)})" for width in WINDOWS_H
    )
    columns = ", ".join(
        f"{function}(x) over w{width} as events__{kind}_{width}h"
        for width in WINDOWS_H
        for kind, function in _SQL_FUNCTIONS.items()
    )
    union = f"""
        select k, t, x0 as x, null as n from read_parquet('{data.events}')
        union all select k, t, null, n from read_parquet('{data.spine}')"""
    return f"""
        select * exclude (x) from (select *, {columns} from ({union}) window {windows})
        where n is not null"""


def _seconds(prefix: str, results: dict[str, Json]) -> Json:
    return {
        f"{prefix}{engine}_seconds": round(stats["seconds"], 3) for engine, stats in results.items()
    }


def _time_ratio(results: dict[str, Json], engine: str) -> float | None:
    return results["tondo"]["seconds"] / results[engine]["seconds"] if engine in results else None


def assert_values_close(name: str, actual: Any, expected: Any, allowed: float = 0.0) -> None:
    """Asserts that values are equal to 12 digits, except for an allowed fraction of rows."""
    left, right = (column.cast(pa.float64()).to_numpy() for column in (actual, expected))
    scale = np.maximum(np.abs(right), 1.0)
    matches = (np.abs(left - right) <= _TOLERANCE * scale) | (np.isnan(left) & np.isnan(right))
    mismatch_count = int((~matches).sum())
    if mismatch_count > allowed * len(left):
        raise AssertionError(f"{name}: {mismatch_count} of {len(left)} values differ from DuckDB's")
