"""Features of aircraft, from a table that dbt builds in DuckDB."""

from datetime import datetime
from pathlib import Path

from tondo.features import Entity, FeatureView, Query, Source, col, count

DATABASE = Path(__file__).resolve().parent / "data" / "warehouse.duckdb"

aircraft = Entity("aircraft", key="tailnum")
arrivals = Source(
    "arrivals",
    at=Query(f"duckdb://{DATABASE}", "arrivals"),
    event_time="landed_at",
    available_at="reported_at",
    schema={"tailnum": str, "is_late": bool, "landed_at": datetime, "reported_at": datetime},
)
punctuality = FeatureView(
    "punctuality",
    entity=aircraft,
    source=arrivals,
    features={"flights": count(), "late_flights": count().where(col("is_late"))},
)
