"""Computes time windows and latest values for a year of flights, and checks them against DuckDB.

The SQL exploits the fact that every event arrives with a fixed delay. Each window is therefore the
difference of two running sums, which are looked up with ASOF joins.
"""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import duckdb
import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

from tondo.app.projects.apply.service.loading.paths import load_library
from tondo.examples.bench.report import Json, measure
from tondo.examples.demo.stage import PROJECT_DIR, SOURCES
from tondo.examples.flights.prepare import write_sources
from tondo.features.batch.join import join_in_memory
from tondo.features.definitions.library import resolve
from tondo.features.definitions.plan import ServicePlan
from tondo.features.values.dtypes import as_dtype

_FEATURE_REFS = (
    "carrier_delay:*,origin_congestion:*,route_delay:flights_24h,route_delay:delay_mean_24h,"
    "route_delay:delay_mean_7d,route_delay:late_share_7d,tail_history:last_delay,"
    "tail_history:minutes_since_landing,tail_history:landings_24h,tail_history:delay_mean_24h,"
    "airport_weather:*"
)
_MINUTE, _HOUR = 60_000_000, 3_600_000_000
_REPORT_LAG = 5 * _MINUTE
"""The delay between a departure or landing and the arrival of its event (µs)."""
_LAST_LANDING_COLUMNS = ("arr_delay", "landed_at")
_WEATHER_COLUMNS = (
    "temp",
    "dewp",
    "humid",
    "wind_speed",
    "wind_gust",
    "precip",
    "pressure",
    "visib",
)


@dataclass(frozen=True, slots=True)
class _WindowedView:
    """A windowed view: its keys, its events, and its columns by window size in hours.

    The columns are a count, a mean, and the fraction of delays above 15 minutes. Unnamed columns
    are omitted.
    """

    name: str
    keys: tuple[str, ...]
    events: str
    columns: Mapping[int, tuple[str, str, str]]


_WINDOWED_VIEWS = (
    _WindowedView("carrier_delay", ("carrier",), "landings", {
        3: ("flights_3h", "delay_mean_3h", "late_share_3h"),
        24: ("flights_24h", "delay_mean_24h", "late_share_24h"),
        168: ("", "delay_mean_7d", "late_share_7d"),
    }),
    _WindowedView("origin_congestion", ("origin",), "departures", {
        1: ("departures_1h", "dep_delay_mean_1h", "late_share_1h"),
    }),
    _WindowedView("route_delay", ("origin", "dest"), "landings", {
        24: ("flights_24h", "delay_mean_24h", ""),
        168: ("", "delay_mean_7d", "late_share_7d"),
    }),
    _WindowedView("tail_history", ("tailnum",), "landings", {
        24: ("landings_24h", "delay_mean_24h", ""),
    }),
)  # fmt: skip
_TIME_AND_DELAY_COLUMNS = {
    "landings": ("landed_at", "arr_delay"),
    "departures": ("departed_at", "dep_delay"),
}


def join_flights() -> tuple[Json, float]:
    """Runs the join in both Tondo and DuckDB. Raises AssertionError if the results differ.

    Returns the values for the report, and the ratio of our time to DuckDB's.
    """
    plan = resolve(load_library(PROJECT_DIR), _FEATURE_REFS)
    with tempfile.TemporaryDirectory() as folder:
        files = write_sources(Path(folder))
        tables = {name: pq.read_table(files[name]) for name in SOURCES}
    spine = tables["flights"].select(["carrier", "origin", "dest", "tailnum", "departed_at"])
    joined_table, tondo_usage = measure(lambda: join_in_memory(plan, tables, spine, "departed_at"))
    expected_columns, seconds = _join_in_sql(tables, spine)
    values = {
        "flights_rows": spine.num_rows,
        "flights_features": len(plan.outputs),
        "flights_values_compared": _assert_values_match(plan, joined_table, expected_columns),
        "flights_mismatches": 0,
        "flights_rows_per_s": round(spine.num_rows / tondo_usage.seconds),
        "flights_duckdb_rows_per_s": round(spine.num_rows / seconds),
        "flights_peak_memory_bytes": tondo_usage.peak_memory_bytes,
    }
    return values, tondo_usage.seconds / seconds


def _join_in_sql(
    tables: Mapping[str, pa.Table], spine: pa.Table
) -> tuple[dict[str, pa.Array], float]:
    """Computes the features in DuckDB; returns the columns and the elapsed seconds."""
    columns: dict[str, pa.Array] = {}
    seconds = 0.0
    with duckdb.connect() as connection:
        for name, table in tables.items():
            _load_table(connection, name, table)
        _load_table(connection, "spine", spine.append_column("n", pa.array(range(spine.num_rows))))
        for view, sql in _view_queries():
            result, usage = measure(connection.sql(sql).to_arrow_table)
            seconds += usage.seconds
            result = result.sort_by("n").drop_columns(["n"])
            for name, column in zip(result.column_names, result.columns, strict=True):
                columns[f"{view}__{name}"] = column.combine_chunks()
    return columns, seconds


def _load_table(connection: Any, name: str, table: pa.Table) -> None:
    """Copies a table into DuckDB, converting timestamps to µs. This step is not timed."""
    columns = {
        field.name: as_dtype(table.column(field.name), "time").cast(pa.int64())
        if pa.types.is_timestamp(field.type)
        else table.column(field.name)
        for field in table.schema
    }
    connection.register("source", pa.table(columns))
    connection.execute(f"create table {name} as select * from source")
    connection.unregister("source")


def _view_queries() -> list[tuple[str, str]]:
    """Returns (view name, SQL) pairs. Each query also selects the spine row number, ``n``."""
    landings_sql = _latest_sql(
        "landings", "tailnum", "landed_at", _REPORT_LAG, 168, _LAST_LANDING_COLUMNS
    )
    weather_sql = _latest_sql("weather", "origin", "observed_at", _HOUR, 6, _WEATHER_COLUMNS)
    return [
        *((view.name, _windows_sql(view)) for view in _WINDOWED_VIEWS),
        ("tail_history", landings_sql),
        ("airport_weather", weather_sql),
    ]


def _windows_sql(view: _WindowedView) -> str:
    keys, (time, delay) = ", ".join(view.keys), _TIME_AND_DELAY_COLUMNS[view.events]
    running_totals_sql = f"""
        select {keys}, t, sum(c) over w as c, sum(cx) over w as cx, sum(x) over w as x,
               sum(late) over w as late
        from (select {keys}, {time} as t, count(*) as c, count({delay}) as cx,
                     coalesce(sum({delay}), 0) as x,
                     count(*) filter (where {delay} > 15) as late
              from {view.events} group by all)
        window w as (partition by {keys} order by t rows unbounded preceding)"""
    columns, joins = (
        ["s.n"],
        [_asof_join_sql("u", view.keys, f"s.departed_at > u.t + {_REPORT_LAG}")],
    )
    for hours, names in view.columns.items():
        hop = _HOUR if hours >= 24 else 5 * _MINUTE
        start = f"(s.departed_at - {hours * _HOUR}) // {hop} * {hop}"
        joins.append(_asof_join_sql(f"l{hours}", view.keys, f"{start} > l{hours}.t"))
        columns += _window_columns(names, f"l{hours}", view.keys)
    if view.name == "carrier_delay":
        columns.append("delay_mean_3h - delay_mean_24h as trend")
    query = f"select {', '.join(columns)} from spine s {' '.join(joins)}"
    return f"with running as materialized ({running_totals_sql}) {query}"


def _asof_join_sql(name: str, keys: tuple[str, ...], time_condition: str) -> str:
    key_condition = " and ".join(f"s.{key} = {name}.{key}" for key in keys)
    return f"asof left join running {name} on {key_condition} and {time_condition}"


def _window_columns(
    names: tuple[str, str, str], start_alias: str, keys: tuple[str, ...]
) -> list[str]:
    def window_total(column: str) -> str:
        return f"(coalesce(u.{column}, 0) - coalesce({start_alias}.{column}, 0))"

    has_keys = " and ".join(f"s.{key} is not null" for key in keys)
    expressions = (
        f"case when {has_keys} then {window_total('c')} end",
        f"{window_total('x')} / nullif({window_total('cx')}, 0)",
        f"{window_total('late')} / nullif({window_total('cx')}, 0)",
    )
    return [f"{sql} as {name}" for name, sql in zip(names, expressions, strict=True) if name]


def _latest_sql(
    events: str, key: str, time: str, lag: int, ttl_h: int, columns: tuple[str, ...]
) -> str:
    """Returns SQL for each column's latest non-null value within the last ``ttl_h`` hours."""
    query_time, selects, joins = "s.departed_at", ["s.n"], []
    for name in columns:
        value = f"case when {query_time} - {name}_.t <= {ttl_h * _HOUR} then {name}_.x end"
        if name == "landed_at":
            selects.append(f"({query_time} - {value}) / 1e6 / 60.0 as minutes_since_landing")
        else:
            selects.append(f"{value} as {'last_delay' if name == 'arr_delay' else name}")
        subquery = f"(select {key}, {time} as t, max({name}) as x from {events} where {name} is not null group by all)"  # noqa: E501
        joins.append(
            f"asof left join {subquery} {name}_ on s.{key} = {name}_.{key} "
            f"and {query_time} > {name}_.t + {lag}"
        )
    return f"select {', '.join(selects)} from spine s {' '.join(joins)}"


def _assert_values_match(
    plan: ServicePlan, joined_table: pa.Table, expected_columns: Mapping[str, pa.Array]
) -> int:
    """Asserts that all values match exactly and returns the number of values compared."""
    for output in plan.outputs:
        actual = _to_float_array(joined_table.column(output.column).combine_chunks())
        reference = _to_float_array(expected_columns[output.column])
        mismatches = ~((actual == reference) | (np.isnan(actual) & np.isnan(reference)))
        if mismatches.any():
            row = int(np.argmax(mismatches))
            raise AssertionError(
                f"{output.column}: {int(mismatches.sum())} values differ, starting at row {row}: "
                f"got {actual[row]}, expected {reference[row]}"
            )
    return len(plan.outputs) * len(joined_table)


def _to_float_array(column: pa.Array) -> np.ndarray[Any, np.dtype[np.float64]]:
    return np.asarray(column.cast(pa.float64()).to_numpy(zero_copy_only=False))
