"""A generated shop in a lake, on which the leak check's tests derive their tables."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq

import tondo.features as f
from tests.support.features.leak_cases import Case
from tondo.features.derived.leaks.report import LeakReport
from tondo.features.derived.refresh import derive
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.errors import BadInput
from tondo.features.offline.iceberg.lake import IcebergLake
from tondo.features.offline.ingest import ingest

START = 20_089 * DAY
TIME = pa.timestamp("us", tz="UTC")
_COLUMNS = {
    "line": int,
    "basket": str,
    "customer": int,
    "item": str,
    "amount": float,
    "weight": float,
    "ts": datetime,
}
LINES = f.Source(
    "lines",
    table="lake.lines",
    event_time="ts",
    available_at="known",
    schema=_COLUMNS | {"known": datetime},
)
CLICKS = f.Source("clicks", table="lake.clicks", event_time="ts", schema=_COLUMNS)
"""The same rows as ``LINES``, without late arrivals."""
REFUNDS = f.Source(
    "refunds", table="lake.refunds", event_time="ts", schema={"basket": str, "ts": datetime}
)
TIERS = f.Source("tiers", table="lake.tiers", schema={"customer": int, "tier": str})


@dataclass(frozen=True)
class Shape:
    """The parameters of a data set.

    Attributes:
        share: The share of baskets with several lines, of late lines, of refunds, and of updates.
        tick: The resolution of the timestamps (µs).
    """

    seed: int
    baskets: int
    customers: int
    days: int
    share: float
    tick: int = 1


@dataclass(frozen=True)
class _FixedClock:
    time: int

    def now(self) -> int:
        return self.time


class Shop:
    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.lake = IcebergLake(folder / "lake")

    def load(self, source: f.Source, columns: dict[str, Any], at: int | None = None) -> None:
        rows = {
            name: pa.array(columns[name], TIME if dtype == "time" else None)
            for name, dtype in source.given_columns.items()
        }
        path = self.folder / "rows.parquet"
        pq.write_table(pa.table(rows), path)
        ingest(self.lake, source, [path], clock=None if at is None else _FixedClock(at))

    def generate(self, shape: Shape) -> Shop:
        random = np.random.default_rng(shape.seed)

        def some(count: int) -> Any:
            return random.choice(count, max(2, int(count * shape.share)), replace=False)

        def delays(limit: int, count: int) -> Any:
            return random.integers(1, max(2, limit // shape.tick), count) * shape.tick

        sizes = np.ones(shape.baskets, int)
        large = some(shape.baskets)
        sizes[large] = random.integers(2, 6, len(large))
        basket = np.repeat(np.arange(shape.baskets), sizes)
        count = len(basket)
        opened = START + delays(shape.days * DAY, shape.baskets)
        position = np.arange(count) - np.searchsorted(basket, basket)
        ts = opened[basket] + position * delays(90 * SECOND, shape.baskets)[basket]
        known, late = ts.copy(), some(count)
        known[late] += HOUR + delays(3 * DAY, len(late))
        lines = {
            "line": np.arange(count) + 1_000_000,
            "basket": np.char.add("b", basket.astype(str)),
            "customer": random.integers(0, shape.customers, shape.baskets)[basket] + 100,
            "item": np.char.add("i", random.integers(0, 30, count).astype(str)),
            "amount": random.lognormal(3, 1, count).round(2),
            "weight": np.ma.array(random.random(count), mask=random.random(count) < 0.2),
            "ts": ts,
            "known": known,
        }
        self.load(LINES, lines)
        self.load(CLICKS, lines)
        refunded = some(shape.baskets)
        refunded_at = opened[refunded] + 10 * MINUTE + delays(6 * HOUR, len(refunded))
        self.load(REFUNDS, {"basket": [f"b{each}" for each in refunded], "ts": refunded_at})
        customers = np.arange(shape.customers) + 100
        self.load(TIERS, {"customer": customers, "tier": ["basic"] * len(customers)}, START)
        promoted = customers[some(len(customers))]
        updated_at = START + shape.days * DAY * 3 // 4
        self.load(TIERS, {"customer": promoted, "tier": ["gold"] * len(promoted)}, updated_at)
        return self

    def check(self, source: f.Source, **options: Any) -> LeakReport:
        report = derive(self.lake, source, **options).check
        assert report is not None
        return report

    def assert_verdict(self, source: f.Source, error: str, **options: Any) -> None:
        """Asserts that the table passes, or that its notes or its error match a pattern."""
        try:
            report = self.check(source, **options)
            verdict = " ".join(map(str, [report.summary, *report.notes]))
        except BadInput as refusal:
            verdict = str(refusal)
        assert re.search(error or "^leak check passed", verdict.splitlines()[0]), verdict


def sql_source(name: str, case: Case) -> f.Source:
    inputs = [each for each in (LINES, CLICKS, REFUNDS, TIERS) if f" {each.name}" in case.query]
    return f.Source(
        name,
        table=f"lake.{name}",
        event_time="ts",
        available_at="known" if "known" in case.query else "ts",
        event_id=case.event_id,
        derived=f.Select(case.query, inputs=inputs, lookback=case.lookback),
    )
