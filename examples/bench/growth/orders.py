"""Synthetic orders, ten per customer and year, with event ids that increase over time."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

import numpy as np
import numpy.typing as npt
import pyarrow as pa
import pyarrow.compute as pc

from tondo.features import Entity, FeatureView, Source, col, count, days, last, mean
from tondo.features import sum as total
from tondo.features.durations import DAY
from tondo.features.offline.iceberg import IcebergLake

ORDERS_PER_YEAR = 10
_YEAR, CUT = days(365), days(20_000)
_FILE_ROWS = 250_000
_FIRST_ID_AFTER_CUT = 10**11
Ints = npt.NDArray[np.int64]
_SHOPS = ("books", "tools", "food", "toys", "garden", "music", "sport", "shoes")

SOURCE = Source(
    "orders",
    table="lake.orders",
    event_time="at",
    event_id="order_id",
    schema={"order_id": str, "customer_id": str, "shop": str, "amount": float, "at": "time"},
)
_TOTALS = {"count": count(), "sum": total(col("amount")), "mean": mean(col("amount"))}
_WINDOWS = {
    f"{name}_{length}d": aggregation.over(days(length))
    for length in (1, 7, 30)
    for name, aggregation in _TOTALS.items()
} | {"by_shop_30d": total(col("amount")).over(days(30)).by("shop")}
WINDOWED_VIEW = FeatureView(
    "orders", entity=Entity("customer", key="customer_id"), source=SOURCE, features=_WINDOWS
)
FULL_VIEW = replace(
    WINDOWED_VIEW,
    features=_WINDOWS | {"last_amount": last(col("amount")), "last_shop": last(col("shop"))},
)


def append_year(lake: IcebergLake, entities: int, years_ago: int) -> None:
    """Appends a year of orders in time order, one file at a time."""
    for orders in year_of_orders(entities, years_ago):
        lake.append(SOURCE.table, orders)


def append_day(lake: IcebergLake, entities: int, day: int) -> None:
    """Appends a day of orders."""
    lake.append(SOURCE.table, day_of_orders(entities, day))


def year_of_orders(entities: int, years_ago: int) -> Iterator[pa.Table]:
    """Yields a year of orders in time order, one file at a time."""
    rng, events = np.random.default_rng(years_ago), entities * ORDERS_PER_YEAR
    customers = rng.permutation(events) % entities
    year_start = CUT - (years_ago + 1) * _YEAR
    for start in range(0, events, _FILE_ROWS):
        rows = np.arange(start, min(start + _FILE_ROWS, events))
        ids = _FIRST_ID_AFTER_CUT - (years_ago + 1) * events + rows
        times = year_start + rows * (_YEAR // events)
        yield _orders(rng, ids, customers[rows], times)


def day_of_orders(entities: int, day: int) -> pa.Table:
    """Returns one order each for a random 1% of the customers, ``day`` days after ``CUT``."""
    rng, events = np.random.default_rng(day), entities // 100
    rows, customers = np.arange(events), rng.choice(entities, events, replace=False)
    times = CUT + day * DAY + rows * (DAY // events)
    return _orders(rng, _FIRST_ID_AFTER_CUT + day * events + rows, customers, times)


def _orders(rng: np.random.Generator, ids: Ints, customers: Ints, times: Ints) -> pa.Table:
    columns = {
        "order_id": _format_ids("o", ids),
        "customer_id": _format_ids("c", customers),
        "shop": pa.array(_SHOPS).take(rng.integers(0, len(_SHOPS), len(ids))),
        "amount": np.round(rng.lognormal(3.3, 0.8, len(ids)), 2),
        "at": pa.array(times, pa.timestamp("us", tz="UTC")),
    }
    return pa.table(columns)


def _format_ids(prefix: str, numbers: Ints) -> pa.Array:
    digits = pc.utf8_lpad(pa.array(numbers).cast(pa.string()), 12, "0")
    return pc.binary_join_element_wise(prefix, digits, "")
