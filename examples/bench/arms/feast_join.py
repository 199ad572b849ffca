"""Baseline: runs Feast's ``get_historical_features`` on Parquet files with its DuckDB engine.

Feast needs other versions of some packages, so this file runs in Feast's own environment and does
not import Tondo:

FEAST/bin/python feast_join.py FOLDER OUT
"""

from __future__ import annotations

import json
import sys
import time
from pathlib import Path

import pandas as pd
import pyarrow.parquet as pq
from feast import Entity, FeatureStore, FeatureView, Field, FileSource, RepoConfig, ValueType
from feast.types import Float64


def create_feast_store(folder: Path, columns: list[str]) -> FeatureStore:
    """Creates a Feast store with one view over the folder's events."""
    config = RepoConfig(
        project="events",
        provider="local",
        registry=str(folder / "registry.db"),
        offline_store={"type": "duckdb"},
        online_store={"type": "sqlite", "path": str(folder / "online.db")},
        entity_key_serialization_version=3,
    )
    entity = Entity(name="k", join_keys=["k"], value_type=ValueType.INT64)
    source = FileSource(path=str(folder / "events.parquet"), timestamp_field="t")
    fields = [Field(name=name, dtype=Float64) for name in columns]
    view = FeatureView(name="events", entities=[entity], source=source, schema=fields)
    store = FeatureStore(config=config)
    store.apply([entity, view])
    return store


def main(folder: str, output_path: str) -> None:
    """Joins the spine and events in ``folder`` and prints the elapsed time as JSON."""
    names = pq.read_schema(Path(folder) / "events.parquet").names
    columns = [name for name in names if name.startswith("x")]
    store = create_feast_store(Path(folder), columns)
    feature_refs = [f"events:{name}" for name in columns]
    start_time = time.perf_counter()
    spine = pd.read_parquet(Path(folder) / "spine.parquet")
    spine = spine.rename(columns={"t": "event_timestamp"})
    job = store.get_historical_features(
        entity_df=spine, features=feature_refs, full_feature_names=True
    )
    pq.write_table(job.to_arrow(), output_path, compression="zstd")
    print(json.dumps({"seconds": time.perf_counter() - start_time}))


if __name__ == "__main__":
    main(*sys.argv[1:])
