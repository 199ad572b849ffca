"""A draft of a model version for the registry."""

from __future__ import annotations

from tondo.training.gallery import Lineage, Metric, ModelVersion

FAMILY = "flights.arrival_delay"


def draft(number: int = 1, family: str = FAMILY, run: str = "") -> ModelVersion:
    return ModelVersion(
        family=family,
        digest=f"{number:064x}",
        service="arrival_delay",
        metrics=(
            Metric("auc", 0.75),
            Metric("auc", None, "test", "origin=JFK"),
            Metric("logloss", 0.5, "train"),
        ),
        primary_metric="auc",
        lineage=Lineage(
            run_id=run,
            snapshots={"lake.landings": 7},
            features={"carrier_delay": "0123456789ab"},
            parameters={"eta": 0.1},
            parents=(1, 2),
        ),
        inputs={"entities": {"carrier": "str"}},
        owner="eta",
    )
