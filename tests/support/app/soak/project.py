"""A shop with a stream, daily files, a derived table and a function. Its data never drifts."""

from __future__ import annotations

import csv
from collections.abc import Sequence
from datetime import UTC, datetime, timedelta
from pathlib import Path
from random import Random
from typing import Any

CUSTOMERS = [f"customer-{number:04}" for number in range(1_000)]
Row = dict[str, Any]

_DEFINITIONS = """
import tondo.features as f

customer = f.Entity("customer", key="customer_id")
EVENT = {"id": str, "customer_id": str, "cents": int, "returned": bool, "time": "time"}
orders = f.Source(
    "orders", table="lake.orders", stream="orders", event_time="time", event_id="id", schema=EVENT
)
vouchers = f.Source(
    "vouchers", table="lake.vouchers", event_time="time", event_id="id", schema=EVENT
)
query = 'SELECT id, customer_id, cents, "time", __appended_at AS known FROM orders WHERE returned'
refunds = f.Source(
    "refunds", table="lake.refunds", event_time="time", available_at="known", event_id="id",
    derived=f.Select(query, inputs=[orders], lookback=f.days(1)),
)

@f.function
def euros(cents: int) -> float:
    return cents / 100

FEATURES = {"count": f.count(), "total": f.sum(f.col("cents")), "last": f.last(f.col("cents"))}
buying = f.FeatureView("buying", entity=customer, source=orders, features={
    **FEATURES, "usual": f.mean(f.col("cents")).over(f.events(3)),
})
saving = f.FeatureView("saving", entity=customer, source=vouchers, features=FEATURES)
refunded = f.FeatureView("refunded", entity=customer, source=refunds, features=FEATURES)
basket = f.RequestView("basket", request={"cents": int}, features={"euros": euros(f.col("cents"))})
risk = f.FeatureService("risk", ["buying:usual", "saving:last", "refunded:last", basket])
totals = f.FeatureService("totals", [buying, saving, refunded])
"""
_MODEL = """
from tondo.features import days
from tondo.training import CanvasModel, Gates, RollingSplit, Spine

MODEL = CanvasModel(
    "shop.returns", "risk", Spine(table="lake.orders", time="time", label="returned"),
    RollingSplit(days(30), days(7), days(7)), rounds=20, metric="auc", gates=Gates(max_loss=0.02),
)
"""
_RESOURCES = {
    ("Project", "shop"): "slo: {p99_ms: 5000}",
    ("Deployment", "returns"): "family: shop.returns, model: returns, "
    "rollout: {shadow: 20s, steps: [25], every: 20s, min_requests: 20}",
}
_SCHEDULES = {
    ("Schedule", "refunds"): "source: refunds, new_data: true, cool_down: DAY",
    ("Schedule", "refunded"): "view: refunded, new_data: true",
    ("Schedule", "saving"): "view: saving, new_data: true",
    ("Schedule", "buying"): "view: buying, new_data: true, cool_down: DAY",
    ("Schedule", "retrain"): "family: shop.returns, new_data: true, cool_down: WEEK, promote: true",
    ("Monitor", "drift"): "family: shop.returns, rows: served, every: DAY",
}


def write_project(folder: Path) -> None:
    (folder / "models/returns").mkdir(parents=True)
    (folder / "models/returns/model.py").write_text(_MODEL)
    (folder / "definitions.py").write_text(_DEFINITIONS)
    (folder / "project.yaml").write_text(_yaml(_RESOURCES))


def write_schedules(folder: Path, day_s: int) -> None:
    text = _yaml(_SCHEDULES).replace("DAY", f"{day_s}s").replace("WEEK", f"{7 * day_s}s")
    (folder / "schedules.yaml").write_text(text)


def _yaml(resources: dict[tuple[str, str], str]) -> str:
    return "---\n".join(
        f"apiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
        for (kind, name), spec in resources.items()
    )


def new_event(random: Random, customers: Sequence[str], within_s: float = 0) -> Row:
    """An order or a voucher from the last ``within_s`` seconds."""
    cents = random.randrange(100, 10_000)
    return {
        "id": f"e{random.getrandbits(64):x}",
        "customer_id": random.choice(customers),
        "cents": cents,
        "returned": random.random() < cents / 10_000,
        "time": (datetime.now(UTC) - timedelta(seconds=random.random() * within_s)).isoformat(),
    }


def write_rows(file: Path, rows: Sequence[Row]) -> str:
    with file.open("w", newline="") as output:
        writer = csv.DictWriter(output, [*rows[0]])
        writer.writeheader()
        writer.writerows(rows)
    return str(file)
