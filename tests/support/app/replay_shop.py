"""A shop whose model is served by a replica in this process, so that it writes a real log."""

from __future__ import annotations

import shutil
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from tests.unit.conftest import Exporter
from tondo.app.client.local import local_store
from tondo.app.cluster.lifecycle.service.replica import create_replica
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.features.durations import DAY
from tondo.features.testing import ManualClock
from tondo.serving.models.desired import DesiredModel, DesiredState
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.spool import SpoolCommitter

START, FAMILY, CUSTOMERS = 19_723 * DAY, "shop.returns", 30
FILES = {
    "project.yaml": "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: shop}\n",
    "deployment.yaml": """
apiVersion: tondo/v1
kind: Deployment
metadata: {name: returns}
spec: {family: shop.returns, model: returns, version: 1}
""",
    "definitions.py": """
from tondo import features as f

customer = f.Entity("customer", key="customer_id", type=int)
columns = {"customer_id": int, "at": "time", "amount": float, "country": str, "returned": bool}
orders = f.Source("orders", table="lake.orders", event_time="at", schema=columns)
amount = f.col("amount")
history = {"orders": f.count().over(f.days(14)), "spent": f.sum(amount).over(f.days(14))}
buying = f.FeatureView("buying", entity=customer, source=orders, features=history)
basket = f.RequestView(
    "basket", request={"amount": float, "country": str}, features={"amount": amount}
)
risk = f.FeatureService("risk", [buying, basket], defaults={"buying:orders": 7})
""",
    "models/returns/model.py": """
from tondo.features import col, days, when
from tondo.training import CanvasModel, RollingSplit, Spine

MODEL = CanvasModel(
    "shop.returns", "risk", Spine("lake.orders", time="at", label="returned"),
    RollingSplit(days(30), days(7), days(7)), rounds=12,
)
""",
}


def orders(first_day: int, last_day: int, seed: int = 0) -> pa.Table:
    """Returns 40 orders a day. Expensive ones and those of frequent buyers are returned more."""
    rng, size = np.random.default_rng([first_day, seed]), 40 * (last_day - first_day)
    customers, amounts = (rng.random(size) ** 2 * CUSTOMERS).astype(int), rng.uniform(1, 200, size)
    times = START + np.sort(rng.integers(first_day * DAY, last_day * DAY, size))
    return pa.table(
        {
            "customer_id": customers,
            "at": pa.array(times, pa.timestamp("us", "UTC")),
            "amount": amounts.round(),
            "country": rng.choice(["de", "fr", "it"], size),
            "returned": rng.logistic(size=size) < amounts / 25 - 2 - customers / 5,
        }
    )


class ReplayShop:
    """An installation with 60 days of orders and version 1. ``edits`` replace text in its files."""

    def __init__(self, folder: Path, *edits: tuple[str, str], **variables: str) -> None:
        self.folder, self.project, self.day = folder, folder / "shop", 60
        self.clock = ManualClock(START + self.day * DAY)
        settings = load_settings(environ={"TONDO_HOME": str(folder / "home"), **variables})
        self.platform = Platform(settings, self.clock)
        self.store, self.served = local_store(self.platform), list[dict[str, Any]]()
        for name, text in FILES.items():
            (self.project / name).parent.mkdir(parents=True, exist_ok=True)
            (self.project / name).write_text(text)
        _edit(self.project, edits)
        self.store.apply(self.project)
        self.load(orders(0, self.day))
        self.store.train(FAMILY, local=True)

    def changed(self, *edits: tuple[str, str]) -> Path:
        """Returns an edited copy of the project."""
        copy = self.folder / f"copy-{len([*self.folder.iterdir()])}"
        _edit(shutil.copytree(self.project, copy), edits)
        return copy

    def run_day(
        self, version: int = 1, *, materialize: bool = True, rows_per_request: int = 1
    ) -> None:
        """Predicts each of a day's orders just before it is placed, and loads them at midnight."""
        if materialize:
            self.store.materialize("buying")
        with self.platform.gallery() as gallery:
            digest = gallery.get(FAMILY, version).digest
        model = DesiredModel(
            "returns", version, str(self.platform.artifacts().path(digest)), digest
        )
        replica, table = create_replica(self.platform, Exporter()), orders(self.day, self.day + 1)
        replica.set_models(DesiredState((model,)))
        replica.predictor.may_wait = True
        for batch in table.to_batches(rows_per_request):
            self.clock.advance(batch["at"][0].value - 1 - self.clock.now())
            rows, request_id = batch.to_pylist(), f"order-{len(self.served)}"
            body = [
                {
                    "entities": {"customer_id": row["customer_id"]},
                    "request": {"amount": row["amount"], "country": row["country"]},
                }
                for row in rows
            ]
            response: Any = replica.predictor.predict(
                "returns", {"rows": body}, request_id, explain=True
            )
            for row, score, features in zip(
                rows, response["predictions"], response["provenance"], strict=True
            ):
                values = {name: feature["value"] for name, feature in features.items()}
                self.served.append(
                    {**row, **values, "id": request_id, "version": version, "score": score}
                )
        replica.close()
        self.day += 1
        self.clock.advance(START + self.day * DAY - self.clock.now())
        SpoolCommitter(self.platform.home.spool, LakePredictions(self.platform.lake())).commit()
        self.load(table)

    def load(self, table: pa.Table) -> None:
        self.store.ingest("orders", table)

    def replay(self, **options: Any) -> Any:
        return self.store.replay_deployment("returns", **options)


def _edit(project: Path, edits: Sequence[tuple[str, str]]) -> None:
    for old, new in edits:
        (file,) = (project / name for name in FILES if old in (project / name).read_text())
        file.write_text(file.read_text().replace(old, new))
