"""Exports of a shop that overlap in time."""

from __future__ import annotations

from typing import Any

import numpy as np
import pandas as pd

from tests.support.training.drafting.structure import ROWS, Draft, days, loans

Random = np.random.Generator
CUTS = {
    "apart": [(0, 0.3), (0.3, 0.6), (0.6, 1)],
    "overlapping": [(0, 0.35), (0.3, 0.65), (0.6, 1)],
    "cumulative": [(0, 0.3), (0, 0.6), (0, 1)],
}


def shop(random: Random) -> dict[str, pd.DataFrame]:
    """Labels, events with and without an id, lines with some equal rows, and a list."""
    order = np.sort(random.integers(0, ROWS, 3 * ROWS))
    tables = {
        "orders": loans(random, order_id=range(ROWS), customer_id=random.integers(0, 100, ROWS)),
        "order_items": {
            "order_id": order,
            "size": random.choice(["S", "M", "L"], len(order)),
            "quantity": random.integers(1, 9, len(order)),
        },
        "customers": {
            "customer_id": range(100),
            "age": random.integers(18, 80, 100),
            "plan": random.choice(["free", "paid", None], 100),
        },
        "visits": {
            "customer_id": random.integers(0, 100, 2000),
            "seen_at": days(np.sort(random.uniform(0, 240, 2000))),
            "minutes": random.integers(1, 50, 2000),
        },
    }
    return {name: pd.DataFrame(columns) for name, columns in tables.items()}


def exports(tables: dict[str, pd.DataFrame], cut: str) -> dict[str, Any]:
    """Three files for each table. No order has its lines in two of them, unless both have all."""
    files = {}
    for name, rows in tables.items():
        place = rows["order_id"] / ROWS if "order_id" in rows else rows.index / len(rows)
        for month, (start, end) in enumerate(CUTS[cut], 1):
            files[f"{name}_2025-0{month}"] = rows[(start <= place) & (place < end)].copy()
    return files


def stored(project: Draft, name: str) -> pd.DataFrame:
    """A prepared table."""
    return pd.read_parquet(project.folder / "data" / f"{name}.parquet")
