"""A shop with late rows, corrections and every kind of input, for tests of backtests."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa

from tests.support.app.labeled_shop import day
from tondo.app.client.local import local_store
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings

Row = dict[str, Any]
FAMILY = "outlet.returns"
DELAYED = 'label="returned", label_delay=f.days(3)'
ROLLING = "RollingSplit(f.days(28), f.days(7), f.days(7))"
_DEFINITIONS = """
from datetime import datetime
from tondo import features as f

buyer = f.Entity("buyer", key="buyer_id")
times = {"buyer_id": str, "at": datetime, "arrived": datetime, "amount": float}
sales = f.Source(
    "sales", table="lake.sales", event_time="at", available_at="arrived", event_id="id",
    schema={**times, "id": str, "kind": str, "returned": bool, "settled": datetime, "visit": int},
)
credits = f.Source(
    "credits", table="lake.credits", event_time="at", available_at="arrived",
    before_image="is_before", schema={**times, "is_before": bool},
)
tiers = f.Source("tiers", table="lake.tiers", schema={"buyer_id": str, "tier": str})
history = f.FeatureView("history", entity=buyer, source=sales, features={
    "count": f.count().over(f.days(14)),
    "kind": f.last(f.col("kind")),
    "kinds": f.count().by("kind").over(f.days(14)),
    "sizes": f.count().by("kind").over(f.days(14)).values(),
})
credit = f.FeatureView(
    "credit", entity=buyer, source=credits, features={"sum": f.sum(f.col("amount"))}
)
tier = f.FeatureView("tier", entity=buyer, source=tiers, features={"tier": f.last(f.col("tier"))})
cart = f.RequestView("cart", request={"amount": float}, features={"amount": f.col("amount")})
checkout = f.FeatureService("checkout", [history, cart])
profile = f.FeatureService("profile", [history, credit, tier])
"""
_MODEL = """
from definitions import buyer, credits, sales
from tondo import features as f
from tondo.training import *
from tondo.training import steps
{code}
MODEL = CanvasModel(
    "outlet.returns", "{service}", Spine(sales, "at", {label}), {split}, rounds=6, {options}
)
"""


def sale_rows(
    first_day: float = 0, last_day: float = 112, count: int = 2_500, seed: int = 0
) -> list[Row]:
    """Returns sales. Until day 60 mostly the large ones are returned, and then the small ones."""
    rng, rows = np.random.default_rng(seed), []
    for index, time in enumerate(np.sort(rng.uniform(first_day, last_day, count))):
        amount = float(rng.integers(1, 100))
        rows.append(
            {
                "id": f"{seed}-{index}",
                "buyer_id": f"buyer-{rng.integers(100):03}",
                "at": day(time),
                "arrived": day(time),
                "amount": amount,
                "kind": str(rng.choice(["food", "toys", "tools"])),
                "returned": bool(rng.random() < (0.8 if (amount > 50) == (time < 60) else 0.2)),
                "settled": day(time + rng.uniform(0, 3)),
                "visit": int(time * 3),
            }
        )
    return rows


def write_project(
    folder: Path,
    label: str = DELAYED,
    options: str = "",
    *,
    split: str = ROLLING,
    service: str = "checkout",
    code: str = "",
) -> Path:
    (folder / "models/returns").mkdir(parents=True, exist_ok=True)
    (folder / "project.yaml").write_text(
        "apiVersion: tondo/v1\nkind: Project\nmetadata: {name: outlet}\n"
    )
    (folder / "definitions.py").write_text(_DEFINITIONS)
    text = _MODEL.format(label=label, options=options, split=split, service=service, code=code)
    (folder / "models/returns/model.py").write_text(text)
    return folder


def digests(result: Any) -> list[str | None]:
    return [period["model"] and period["model"]["digest"] for period in result["periods"]]


@dataclass(frozen=True)
class BacktestShop:
    client: Any
    project: Path
    home: Path

    @classmethod
    def create(cls, folder: Path, rows: list[Row] | None = None, **environ: str) -> BacktestShop:
        settings = load_settings(environ={"TONDO_HOME": str(folder / "home"), **environ})
        shop = cls(
            local_store(Platform(settings)), write_project(folder / "outlet"), folder / "home"
        )
        shop.client.apply(shop.project)
        shop.load("sales", rows or sale_rows())
        return shop

    def load(self, source: str, rows: list[Row], **options: Any) -> None:
        self.client.ingest(source, pa.Table.from_pylist(rows), **options)

    def define(self, *arguments: str, **options: str) -> None:
        write_project(self.project, *arguments, **options)

    def backtest(self, start: float = 56, end: float = 77, **options: Any) -> Any:
        options = {"every": "7d", **options}
        return self.client.backtest(FAMILY, start=day(start), end=day(end), **options)
