"""Compares the CPU time of point-in-time joins with DuckDB's, using the join benchmarks' data."""

from __future__ import annotations

from pathlib import Path

from tondo.examples.bench.report import Json

_CASES = ("plain", "small", "joined_source")
_EVENTS_PER_ENTITY = 100
_FULL_SIZE_RUNS = 3
"""Each engine's fastest run counts, because the cost of page faults varies widely."""


def measure(folder: Path, entities: int) -> tuple[Json, dict[str, float | None]]:
    """Joins up to 10 M events."""
    from tondo.examples.bench import joined, point_in_time  # both import DuckDB

    events = min(_EVENTS_PER_ENTITY * entities, point_in_time.EVENT_COUNT)
    runs = _FULL_SIZE_RUNS if events == point_in_time.EVENT_COUNT else 1
    small, plain = point_in_time.measure_latest_joins(folder, events, runs=runs)
    joined_usage = joined.measure_batch(folder, events // 5, runs)
    cpu_seconds = (
        {engine: stats["cpu_s"] for engine, stats in plain.items()},
        {engine: stats["cpu_s"] for engine, stats in small.items()},
        {engine: usage.cpu_s for engine, usage in joined_usage.items()},
    )
    values: Json = {"joins_plain_events": events}
    ratios: dict[str, float | None] = {}
    for case, seconds in zip(_CASES, cpu_seconds, strict=True):
        values[f"joins_{case}_cpu_seconds"] = {name: round(s, 3) for name, s in seconds.items()}
        ratios[f"joins_{case}_vs_duckdb"] = seconds["tondo"] / seconds["duckdb"]
    return values, ratios
