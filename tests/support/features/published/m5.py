"""Retail forecasting features, after the winning method of the M5 competition.

The ideas are from method A1 in github.com/Mcompetitions/M5-methods. Statistics cover only the past,
where the original takes them from the whole table.
"""

import pandas as pd

import tondo.features as f
from tests.support.features.published.project import (
    DAY,
    START,
    Project,
    Random,
    latest,
    within,
)

random = Random(9)
assortment = pd.DataFrame(
    {
        "shop": ["CA_1"] * 3 + ["TX_1"] * 2,
        "item": [1, 2, 3, 1, 3],
        "category": ["food", "food", "toys", "food", "toys"],
    }
)
# 30 December 2024 is in the first ISO week of 2025.
dates = pd.to_datetime(["2024-02-17", "2024-08-07", "2024-12-30", "2025-01-26"], utc=True)
project = Project(random.table(dates).merge(assortment, how="cross"))
now, time, price, units = f.query_time(), f.col("time"), f.col("price"), f.col("units")

# Weekly prices, which begin later for some items
weekly = random.table(pd.date_range(START, periods=57, freq="7D")).merge(assortment, how="cross")
weekly["price"] = random.rng.integers(190, 220, len(weekly)) / 100
prices = project.source("prices", weekly[weekly.time >= START + weekly.item * 7 * DAY])
pricing = project.view("pricing", prices, "shop", "item")
for name, aggregate in {"max": f.max, "min": f.min, "mean": f.mean, "std": f.stddev}.items():
    pricing.add(135, name, aggregate(price), lambda past: past.price.agg(name))
pricing.add(
    136,
    "against_max",
    f.last(price) / f.max(price),
    lambda past: latest(past.price) / past.price.max(),
)
pricing.add(137, "prices", f.distinct(price), lambda past: past.price.nunique())
pricing.add_latest(138, "price")
# A float cannot be a key.
price_point = project.view(
    "price",
    prices,
    "shop",
    "cents",
    key={"cents": (price * 100).round().cast(int)},
    lookup={"cents": (f.ref("pricing:price") * 100).round().cast(int)},
    matches=lambda events, row: (
        (events.shop == row.shop) & (events.price == latest(pricing.past(row).price))
    ),
)
price_point.add(138, "items", f.distinct(f.col("item")), lambda past: past.item.nunique())
pricing.add(
    139,
    "against_last_week",
    f.last(price / f.previous(price)),
    lambda past: latest(past.price / past.price.shift()),
)
pricing.add(
    140,
    "against_month",
    f.last(price) / f.mean(price).by(time.month()).get(now.month()),
    lambda past, row: latest(past.price) / past.price[past.time.dt.month == row.time.month].mean(),
)
pricing.add(
    140,
    "against_year",
    f.last(price) / f.mean(price).by(time.year()).get(now.year()),
    lambda past, row: latest(past.price) / past.price[past.time.dt.year == row.time.year].mean(),
)
pricing.add(150, "released", f.first(time), lambda past: past.time.min())

# The calendar is published in advance, and read for the day that is forecast.
calendar = random.table([START] * 450, holiday=["none", "national", "sporting"]).assign(
    date=pd.date_range("2024-01-01", periods=450).astype(str),
    pays_benefits=pd.date_range("2024-01-01", periods=450).day <= 10,
)
forecast_day = project.view(
    "day",
    project.source("calendar", calendar),
    "date",
    lookup={"date": (now + f.days(28)).strftime("%Y-%m-%d")},
    matches=lambda events, row: events.date == str((row.time + 28 * DAY).date()),
)
forecast_day.add_latest(141, "holiday", "pays_benefits")
project.on_request(142, "day", now.day(), lambda row: row.time.day)
project.on_request(142, "month", now.month(), lambda row: row.time.month)
project.on_request(142, "year", now.year(), lambda row: row.time.year)
project.on_request(142, "weekday", now.weekday(), lambda row: row.time.weekday())
project.on_request(142, "is_weekend", now.weekday() >= 5, lambda row: row.time.weekday() >= 5)
project.on_request(
    143, "week_of_month", (now.day() / 7).ceil(), lambda row: (row.time.day + 6) // 7
)
project.on_request(144, "week", now.week(), lambda row: row.time.isocalendar().week)

# Daily sales, with some days missing
daily = random.table(pd.date_range(START, periods=400)).merge(assortment, how="cross")
daily["units"] = random.rng.poisson(4, len(daily))
sales = project.source("sales", daily.sample(frac=0.9, random_state=0))
selling = project.view("selling", sales, "shop", "item", hop=None)
for days in range(28, 43):
    selling.add(
        145,
        f"lag_{days}",
        f.sum(units).over(f.days(1), ending=f.days(days - 1)),
        lambda past: latest(past.units[past.ago == days * DAY]),
    )
for days in (7, 30, 180):
    selling.add(
        146,
        f"mean_{days}d",
        f.mean(units).over(f.days(days), ending=f.days(28)),
        lambda past: within(past, days * DAY, ending="28D").units.mean(),
    )
    selling.add(
        147,
        f"stddev_{days}d",
        f.stddev(units).over(f.days(days), ending=f.days(28)),
        lambda past: within(past, days * DAY, ending="28D").units.std(),
    )
for days in (1, 7, 14):
    selling.add(
        148,
        f"mean_14d_ending_{days}d",
        f.mean(units).over(f.days(14), ending=f.days(days)),
        lambda past: within(past, "14D", ending=days * DAY).units.mean(),
    )
for keys in (["shop"], ["category"], ["item"], ["shop", "category"], ["shop", "item"]):
    group = project.view("_".join(keys), sales, *keys)
    group.add(149, "mean", f.mean(units), lambda past: past.units.mean())
    group.add(149, "stddev", f.stddev(units), lambda past: past.units.std())
