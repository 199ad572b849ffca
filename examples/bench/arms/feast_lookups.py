"""Baseline: Feast's feature server with as many stored features as the ranking model has.

FEAST/bin/python feast_lookups.py FOLDER PORT ENTITIES [REDIS_ADDRESS]

The values are ready, and nothing is scored or logged. Without an address, the store is SQLite.
"""

from __future__ import annotations

import gc
import sys
from pathlib import Path

import numpy as np
import pandas as pd
import uvicorn
from feast import (
    Entity,
    FeatureService,
    FeatureStore,
    FeatureView,
    Field,
    FileSource,
    RepoConfig,
    ValueType,
)
from feast.feature_server import get_app
from feast.types import Float64

_VIEWS = {"buying": ("customer_id", 9), "selling": ("item_id", 16), "latest": ("item_id", 3)}
_REGISTRY_TTL_S = 3_600


def _add_view(store: FeatureStore, folder: Path, name: str, entities: int) -> FeatureView:
    (key, width), path = _VIEWS[name], folder / f"{name}.parquet"
    names = [f"{name}_{number}" for number in range(width)]
    table = pd.DataFrame(np.random.default_rng(0).random((entities, width)), columns=names)
    table[key], table["at"] = [*map(str, range(entities))], pd.Timestamp.now("UTC")
    table.to_parquet(path)
    entity = Entity(name=key, join_keys=[key], value_type=ValueType.STRING)
    source = FileSource(name=name, path=str(path), timestamp_field="at")
    schema = [Field(name=each, dtype=Float64) for each in names]
    store.apply(
        [entity, view := FeatureView(name=name, entities=[entity], source=source, schema=schema)]
    )
    store.write_to_online_store(name, table, allow_registry_cache=False)
    return view


def main(folder: str, port: str, entities: str, address: str = "") -> None:
    """Serves like one worker of ``feast serve --no-access-log --gc-freeze --max-requests 0``."""
    sqlite = {"type": "sqlite", "path": f"{folder}/feast-online.db"}
    config = RepoConfig(
        project="shop",
        provider="local",
        registry=f"{folder}/feast-registry-{port}.db",
        online_store={"type": "redis", "connection_string": address} if address else sqlite,
        entity_key_serialization_version=3,
    )
    store = FeatureStore(config=config)
    views = [_add_view(store, Path(folder), name, int(entities)) for name in _VIEWS]
    store.apply([FeatureService(name="ranking", features=views)])
    app = get_app(store, _REGISTRY_TTL_S)
    gc.collect()
    gc.freeze()
    uvicorn.run(app, port=int(port), access_log=False, log_level="warning")


if __name__ == "__main__":
    main(*sys.argv[1:])
