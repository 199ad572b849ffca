"""Reorder features, after a solution to the Instacart competition.

The ideas are from github.com/KazukiOnodera/Instacart.
"""

import pandas as pd

import tondo.features as f
from tests.support.features.published.groceries import ITEMS, USERS, generate_orders
from tests.support.features.published.project import (
    DAY,
    START,
    Project,
    Random,
    ratio,
)

random = Random(8)
order_frame, line_frame = generate_orders(random)
# Some requests come just after a purchase of their item.
repeats = line_frame[["time", "user", "item"]].iloc[[200, 400]]
project = Project(
    pd.concat(
        [
            random.requests(
                ["2024-01-07 08:15", "2024-01-25 14:00", "2024-03-26 21:30"],
                per_time=6,
                user=USERS,
                item=ITEMS,
            ),
            repeats.assign(time=repeats.time + pd.Timedelta(minutes=5)),
        ]
    )
)
now, time, order_number = f.query_time(), f.col("time"), f.col("order_number")
day_parts = [6, 12, 18]

titles = ["Organic Kale" if item == 3 else f"Product {item}" for item in ITEMS]
products = pd.DataFrame({"time": START - DAY, "item": ITEMS, "title": titles})
product = project.view("product", project.source("products", products), "item")
product.add_latest(116, "title")
orders = project.source("orders", order_frame)
lines = project.source("lines", line_frame, joins=[product.definition()])

# Users
habits, user = project.view("habits", orders, "user"), project.view("user", lines, "user")
user.add(113, "reordered_share", f.mean(f.col("reordered")), lambda past: past.reordered.mean())
habits.add(
    114,
    "mean_gap",
    f.mean((time - f.previous(time)) / f.days(1)),
    lambda past: (past.time.diff() / DAY).mean(),
)
for part, name in enumerate(("night", "morning", "afternoon", "evening")):
    habits.add(
        115,
        f"{name}_share",
        f.mean(time.hour().bins(day_parts) == part),
        lambda past: (past.time.dt.hour // 6 == part).mean(),
    )
user.add(
    116,
    "buys_organic",
    f.count().where(f.col("product__title").contains("Organic")) > 0,
    lambda past: any("Organic" in titles[item] for item in past.item),
)
sizes = f.count().by("order").values()
for name, feature in {"min": sizes.min(), "max": sizes.max(), "std": sizes.stddev()}.items():
    user.add(
        117, f"{name}_order_size", feature, lambda past: past.groupby("order").size().agg(name)
    )
user.add(
    118,
    "orders_without_repeats",
    f.sum(f.col("reordered")).by("order").values().count_matches(0).fill_null(0),
    lambda past: (~past.groupby("order").reordered.any()).sum(),
)

# Items. Those grouped by user are limited to 1,000 users of an item.
item = project.view("item", lines, "item")
item.add(119, "purchases", f.count(), lambda past: len(past))
item.add(119, "buyers", f.approx_distinct(f.col("user")), lambda past: past.user.nunique())
item.add(120, "mean_position", f.mean(f.col("position")), lambda past: past.position.mean())
item.add(
    121,
    "one_time_buyers",
    f.count().by("user").values().count_matches(1),
    lambda past: len(past.user.drop_duplicates(keep=False)),
)
orders_between = order_number - f.previous(order_number, by="user")
for count in (2, 5):
    item.add(
        124,
        f"rebought_within_{count}",
        f.count().where(orders_between <= count) / f.count(),
        lambda past: (
            past.groupby("user").order_number.shift(-1) <= past.order_number + count
        ).mean(),
    )
item.add(
    125,
    "weekday_share",
    f.count().by(time.weekday()).get(now.weekday()).fill_null(0) / f.count(),
    lambda past, row: (past.time.dt.day_of_week == row.time.weekday()).mean(),
)
days_between = (time - f.previous(time, by="user")) / f.days(1)
for name, aggregate in {"mean": f.mean, "min": f.min, "max": f.max, "std": f.stddev}.items():
    item.add(
        126,
        f"{name}_gap",
        aggregate(days_between),
        lambda past: (past.groupby("user").time.diff() / DAY).agg(name),
    )

# A user and an item
pair, zone = project.view("pair", lines, "user", "item"), "America/Los_Angeles"
pair.add(127, "orders", f.count(), lambda past: past.order.nunique())
pair.add(
    128,
    "days_since_purchase",
    (now - f.last(time)) / f.days(1),
    lambda past: (past.ago / DAY).min(),
)
pair.add(
    130,
    "bought_today",
    (f.last(time).in_zone(zone).truncate("day") == now.in_zone(zone).truncate("day")).fill_null(
        False
    ),
    lambda past, row: row.time.tz_convert(zone).date() in {*past.time.dt.tz_convert(zone).dt.date},
)
pair.features["first_order"] = f.first(order_number)
habits.features["last_order"] = f.last(order_number)
project.on_request(
    131,
    "share_since_first",
    f.ref("pair:orders") / (f.ref("habits:last_order") - f.ref("pair:first_order") + 1),
    lambda row: ratio(
        len(pair.past(row)), (habits.past(row).time >= pair.past(row).time.min()).sum()
    ),
)
in_day_part = f.count().by(time.hour().bins(day_parts)).get(now.hour().bins(day_parts))
pair.features["in_day_part"] = item.features["in_day_part"] = in_day_part.fill_null(0)
project.on_request(
    133,
    "share_in_day_part",
    f.ref("pair:in_day_part") / f.ref("item:in_day_part"),
    lambda row: (item.past(row).user == row.user)[
        item.past(row).time.dt.hour // 6 == row.time.hour // 6
    ].mean(),
)

# All orders
everyone = project.view("everyone", orders)
everyone.add(
    134,
    "orders_on_weekday",
    f.count().by(time.weekday()).get(now.weekday()).fill_null(0),
    lambda past, row: (past.time.dt.day_of_week == row.time.weekday()).sum(),
)
everyone.add(
    134,
    "orders_in_hour",
    f.count().by(time.hour()).get(now.hour()).fill_null(0),
    lambda past, row: (past.time.dt.hour == row.time.hour).sum(),
)
