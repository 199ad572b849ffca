"""A project in which order lines become baskets, and baskets become sales without a customer."""

from __future__ import annotations

import random
from collections import Counter
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from tondo.app.client.local import local_store
from tondo.app.installation.compose import open_platform

KEY = "customer-to-be-erased"
START = datetime(2025, 3, 1, tzinfo=UTC)
LATER = START + timedelta(days=30)
DEFINITIONS = """
from datetime import datetime

import tondo.features as f

customer = f.Entity("customer", key="customer_id")
store = f.Entity("store", key="store_id")
lines = f.Source(
    "lines", table="lake.lines", event_time="ts",
    schema={"order_id": str, "customer_id": str, "store_id": str, "price": float, "ts": datetime},
)
baskets = f.Source(
    "baskets", table="lake.baskets", event_time="ts",
    derived=f.Select(
        "SELECT order_id, customer_id AS buyer, store_id, sum(price) AS total, max(ts) AS ts "
        "FROM lines GROUP BY ALL",
        inputs=[lines], lookback=f.hours(1),
    ),
)
sales = f.Source(
    "sales", table="lake.sales", event_time="ts",
    derived=f.Select(
        "SELECT order_id, store_id, total, ts FROM baskets", inputs=[baskets], lookback=0
    ),
)
buying = f.FeatureView(
    "buying", entity=customer, source=lines, features={"n": f.count().over(f.days(90))}
)
selling = f.FeatureView(
    "selling", entity=store, source=sales, features={"revenue": f.sum(f.col("total"))}
)
checkout = f.FeatureService("checkout", [selling])
"""
LEAK = "total, ts FROM baskets", "total - avg(total) OVER () AS total, ts FROM baskets"


def order_lines(days: range) -> list[dict[str, Any]]:
    """Generates four orders a day. Their ids have the customer's, so a search finds any copy."""
    prices = random.Random(days.start)
    return [
        {
            "order_id": f"{customer}/{day}",
            "customer_id": customer,
            "store_id": f"s{(day + hour) % 2}",
            "price": float(prices.randrange(1, 100)),
            "ts": START + timedelta(days=day, hours=8 + hour),
        }
        for day in days
        for hour, customer in enumerate((KEY, "ada", "ben", "cy"))
        for _ in range(prices.randrange(1, 4))
    ]


def revenue(lines: list[dict[str, Any]], without: str = "") -> dict[str, float]:
    """Sums the prices by store."""
    totals = Counter[str]()
    for line in lines:
        totals[line["store_id"]] += line["price"] * (line["customer_id"] != without)
    return dict(totals)


def write_project(folder: Path, *edits: tuple[str, str], **resources: str) -> Path:
    """Writes the project with edited definitions, and resources given as ``Kind_name=spec``."""
    text = DEFINITIONS
    for old, new in edits:
        assert old in text, old
        text = text.replace(old, new)
    folder.mkdir(exist_ok=True)
    (folder / "definitions.py").write_text(text)
    documents = [
        f"apiVersion: tondo/v1\nkind: {kind}\nmetadata: {{name: {name}}}\nspec: {{{spec}}}\n"
        for address, spec in {f"Project_{folder.name}": "", **resources}.items()
        for kind, name in [address.split("_")]
    ]
    (folder / "project.yaml").write_text("---\n".join(documents))
    return folder


class DerivedShop:
    """The applied project, with six days of lines, and nothing derived yet."""

    def __init__(self, folder: Path, *edits: tuple[str, str], **resources: str) -> None:
        self.platform = open_platform()
        self.store, self.folder = local_store(self.platform), folder / "shop"
        self.lines: list[dict[str, Any]] = []
        self.apply(*edits, **resources)
        self.load(range(6))

    def apply(self, *edits: tuple[str, str], **resources: str) -> Any:
        """Applies the original definitions with these edits."""
        return self.store.apply(write_project(self.folder, *edits, **resources))

    def load(self, days: range) -> Any:
        """Ingests the lines of these days."""
        self.lines += order_lines(days)
        return self.store.ingest("shop/lines", order_lines(days))

    def derive_unchecked(self) -> Any:
        """Derives both tables without the leak check, which takes most of a small run's time."""
        self.store.derive("baskets", skip_check=True)
        return self.store.derive("sales", skip_check=True)

    def online(self) -> dict[str, Any]:
        """Returns the revenue that is served for each store."""
        reads = {name: self.store.get("checkout", {"store_id": name}) for name in ("s0", "s1")}
        return {name: read["values"]["selling__revenue"] for name, read in reads.items()}
