"""Baseline: runs Feast's ``materialize_incremental`` from Parquet files into Redis.

Like ``feast_join.py``, this runs in Feast's own environment:

FEAST/bin/python feast_refresh.py FOLDER REDIS_ADDRESS CUT...

``FOLDER/orders`` has the history, and ``FOLDER/day-N.parquet`` the rows before each later cut.
"""

from __future__ import annotations

import json
import sys
import time
from datetime import UTC, datetime, timedelta
from pathlib import Path

from feast import Entity, FeatureStore, FeatureView, Field, FileSource, RepoConfig, ValueType
from feast.data_format import ParquetFormat
from feast.types import Float64, String


def create_feast_store(folder: Path, address: str) -> FeatureStore:
    """Creates a Feast store with each customer's last order."""
    config = RepoConfig(
        project="shop",
        provider="local",
        registry=str(folder / "registry.db"),
        offline_store={"type": "duckdb"},
        online_store={"type": "redis", "connection_string": address},
        entity_key_serialization_version=3,
    )
    entity = Entity(name="customer", join_keys=["customer_id"], value_type=ValueType.STRING)
    types = {"amount": Float64, "shop": String, "order_id": String}
    view = FeatureView(
        name="latest",
        entities=[entity],
        source=FileSource(
            name="orders",
            path=str(folder / "orders"),
            timestamp_field="at",
            file_format=ParquetFormat(),
        ),
        schema=[Field(name=name, dtype=dtype) for name, dtype in types.items()],
    )
    store = FeatureStore(config=config)
    store.apply([entity, view])
    return store


def main(folder: str, address: str, *cuts_us: str) -> None:
    """Loads the last day of the history, and prints the CPU seconds of each refresh as JSON."""
    store, cpu_seconds = create_feast_store(Path(folder), address), []
    first_cut, *cuts = (datetime.fromtimestamp(int(cut) / 1e6, UTC) for cut in cuts_us)
    store.materialize(first_cut - timedelta(days=1), first_cut)
    for day, cut in enumerate(cuts):
        Path(folder, f"day-{day}.parquet").rename(Path(folder, "orders", f"day-{day}.parquet"))
        start = time.process_time()
        store.materialize_incremental(cut)
        cpu_seconds.append(time.process_time() - start)
    print(json.dumps({"cpu_s": cpu_seconds}))


if __name__ == "__main__":
    main(*sys.argv[1:])
