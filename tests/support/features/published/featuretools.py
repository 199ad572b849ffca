"""Grocery and taxi features, after the Featuretools demos.

The ideas are from github.com/Featuretools/predict-next-purchase and the taxi demo beside it.
"""

import math

import numpy as np

import tondo.features as f
from tests.support.features.published.groceries import USERS, generate_orders
from tests.support.features.published.project import (
    Project,
    Random,
)

random = Random(6)
# New York's clocks change on 10 March, so 11:30 UTC is 6:30 on one day and 7:30 on the next.
project = Project(
    random.requests(
        ["2024-01-04 17:10", "2024-02-01 03:00", "2024-03-09 11:30", "2024-03-10 11:30"],
        user=USERS,
        lat=(40.5, 41),
        lon=(-74.3, -73.6),
        to_lat=(40.5, 41),
        to_lon=(-74.3, -73.6),
    )
)

user = project.view("user", project.source("lines", generate_orders(random)[1]), "user")
user.add(79, "items", f.count(), lambda past: len(past))
user.add(
    80,
    "dairy_items",
    f.count().where(f.col("department") == "dairy"),
    lambda past: (past.department == "dairy").sum(),
)
user.add(80, "bananas", f.count().where(f.col("item") == 4), lambda past: (past.item == 4).sum())
user.add(81, "products", f.distinct(f.col("item")), lambda past: past.item.nunique())
user.add(82, "reordered_share", f.mean(f.col("reordered")), lambda past: past.reordered.mean())
sizes = f.count().by("order").values()
user.add(83, "mean_order_size", sizes.mean(), lambda past: past.groupby("order").size().mean())
user.add(84, "stddev_order_size", sizes.stddev(), lambda past: past.groupby("order").size().std())
user.add(
    85,
    "mean_departments",
    f.distinct(f.col("department")).by("order").values().mean(),
    lambda past: past.groupby("order").department.nunique().mean(),
)
user.add(
    86,
    "mean_reordered_share",
    f.mean(f.col("reordered")).by("order").values().mean(),
    lambda past: past.groupby("order").reordered.mean().mean(),
)


def bearing(row: tuple) -> float:
    """Returns the initial direction of a ride, in degrees from north."""
    start, end, across = np.radians([row.lat, row.to_lat, row.to_lon - row.lon])
    northward = np.cos(start) * np.tan(end) - np.sin(start) * np.cos(across)
    return np.angle(complex(northward, np.sin(across)), deg=True)


lat, lon, to_lat, to_lon = (
    f.col(name) * (math.pi / 180) for name in ("lat", "lon", "to_lat", "to_lon")
)
east = (to_lon - lon).sin() * to_lat.cos()
north = lat.cos() * to_lat.sin() - lat.sin() * to_lat.cos() * (to_lon - lon).cos()
project.on_request(87, "bearing", f.atan2(east, north) * (180 / math.pi), bearing)
hour = f.query_time().in_zone("America/New_York").hour()
for name, (first, last) in {"rush": (7, 10), "noon": (11, 13), "night": (18, 23)}.items():
    project.on_request(
        88,
        f"is_{name}",
        (hour >= first) & (hour <= last),
        lambda row: first <= row.time.tz_convert("America/New_York").hour <= last,
    )
project.on_request(
    89,
    "is_in_area",
    (f.col("lat") > 40.6) & (f.col("lat") < 40.9) & (f.col("lon") > -74.1) & (f.col("lon") < -73.7),
    lambda row: 40.6 < row.lat < 40.9 and -74.1 < row.lon < -73.7,
)
