"""A table of orders, and a way to run ``tondo init`` on it."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pandas as pd

from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.format import Format


def make_orders() -> pd.DataFrame:
    random = np.random.default_rng(1)
    seconds = pd.to_timedelta(np.sort(random.integers(0, 360 * 86400, 600)), unit="s")
    return pd.DataFrame(
        {
            "customer_id": random.integers(1, 60, 600),
            "ordered_at": pd.Timestamp("2020-01-01") + seconds,
            "amount": random.gamma(3, 30, 600).round(2),
            "returned": random.choice(["yes", "no"], 600),
        }
    )


def run_init(folder: Path, **tables: pd.DataFrame) -> str:
    folder.mkdir(exist_ok=True)
    for name, table in tables.items():
        table.to_parquet(folder / f"{name}.parquet", index=False)
    paths = sorted(folder.iterdir())
    return "\n".join(create_from_tables(folder / "p", "p", paths, "returned", format=Format()))
