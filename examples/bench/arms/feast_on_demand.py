"""Baseline: Feast's feature server with an on-demand feature, in Feast's own environment.

FEAST/bin/python feast_on_demand.py FOLDER PORT [REDIS_ADDRESS]

``FOLDER/payments.parquet`` has each card's last payment. Without an address, the store is SQLite.
"""

import gc
import sys
from pathlib import Path
from typing import Any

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
    RequestSource,
    ValueType,
)
from feast.feature_server import get_app
from feast.on_demand_feature_view import on_demand_feature_view
from feast.types import Float64, String

_REGISTRY_TTL_S = 3_600


def risk(inputs: dict[str, Any]) -> dict[str, Any]:
    """Computes the same values as the function that Tondo runs."""
    rows = zip(inputs["agent"], inputs["amount"], strict=True)
    return {
        "score": [amount * len(agent.rpartition(" ")[2].split("/")[0]) for agent, amount in rows]
    }


def create_feast_store(folder: Path, address: str) -> FeatureStore:
    """Creates and fills a store. The feature uses ``mode="python"``, which avoids pandas."""
    sqlite = {"type": "sqlite", "path": str(folder / "online.db")}
    config = RepoConfig(
        project="shop",
        provider="local",
        registry=str(folder / f"registry-{'redis' if address else 'sqlite'}.db"),
        online_store={"type": "redis", "connection_string": address} if address else sqlite,
        entity_key_serialization_version=3,
    )
    path = folder / "payments.parquet"
    entity = Entity(name="card", join_keys=["card"], value_type=ValueType.STRING)
    view = FeatureView(
        name="latest",
        entities=[entity],
        source=FileSource(name="payments", path=str(path), timestamp_field="at"),
        schema=[Field(name="amount", dtype=Float64)],
    )
    request = RequestSource(name="request", schema=[Field(name="agent", dtype=String)])
    on_demand = on_demand_feature_view(
        sources=[view, request], schema=[Field(name="score", dtype=Float64)], mode="python"
    )(risk)
    store = FeatureStore(config=config)
    store.apply([entity, view, on_demand, FeatureService(name="risk", features=[view, on_demand])])
    store.write_to_online_store("latest", pd.read_parquet(path))
    return store


def main(folder: str, port: str, address: str = "") -> None:
    """Serves like one worker of ``feast serve --no-access-log --gc-freeze --max-requests 0``."""
    app = get_app(create_feast_store(Path(folder), address), _REGISTRY_TTL_S)
    gc.collect()
    gc.freeze()
    uvicorn.run(app, port=int(port), access_log=False, log_level="warning")


if __name__ == "__main__":
    main(*sys.argv[1:])
