"""Shop and advertising features, after Chronon's samples.

The ideas are from github.com/airbnb/chronon.
"""

import numpy as np
import pandas as pd

import tondo.features as f
from tests.support.features.published.project import (
    DAY,
    START,
    Project,
    Random,
    latest,
    total,
)

random = Random(3)
users = range(5)
placement = {
    "ad": range(3),
    "page": ["home", "search"],
    "platform": ["ios", "web"],
    "region": ["eu", "us"],
}
project = Project(
    random.requests(
        ["2024-01-02 07:13", "2024-01-20 18:40", "2024-02-11 11:59", "2024-02-28 23:05"],
        user=users,
        **placement,
    )
)
amount = f.col("amount")


def hopping(past: pd.DataFrame, days: int) -> pd.DataFrame:
    """Returns a window whose start moves in hops, as it does by default in both systems."""
    return past[past.time >= (past.now - days * DAY).dt.floor("h" if days < 12 else "D")]


snapshots = random.table(
    pd.date_range(START, periods=60).repeat(5),
    signed_up=["2021-03-04", "2023-11-30"],
    is_verified=[True, False],
).assign(user=[*users] * 60)
profile = project.view("profile", project.source("snapshots", snapshots), "user")
profile.add_latest(20, "signed_up", "is_verified")

purchases = project.source(
    "purchases", random.events(300, 60, user=users, amount=(1, 500)), joins=[profile.definition()]
)
refunds = project.source(
    "refunds", random.events(120, 60, user=users, amount=(1, 500)), stream="refunds"
)
buying = project.view("buying", purchases, "user", hop=None)
returning = project.view("returning", refunds, "user", hop=None)
for view, numbers in ((buying, (14, 15, 16)), (returning, (18, 18, 18))):
    for days in (3, 14, 30):
        view.add(
            numbers[0],
            f"sum_{days}d",
            f.sum(amount).over(f.days(days)),
            lambda past: total(hopping(past, days).amount),
        )
        view.add(
            numbers[1],
            f"count_{days}d",
            f.count().over(f.days(days)),
            lambda past: len(hopping(past, days)),
        )
        view.add(
            numbers[2],
            f"mean_{days}d",
            f.mean(amount).over(f.days(days)),
            lambda past: hopping(past, days).amount.mean(),
        )
buying.add(17, "last_10", f.last(amount, k=10), lambda past: [*past.amount[::-1]][:10] or None)
returning.add(19, "last_2", f.last(amount, k=2), lambda past: [*past.amount[::-1]][:2] or None)
buying.add(23, "lifetime_sum", f.sum(amount), lambda past: total(past.amount))
buying.add(
    24,
    "percentiles",
    f.approx_quantiles(amount, [0.5, 0.95, 0.99]),
    lambda past: (
        np.quantile(past.amount, [0.5, 0.95, 0.99], method="inverted_cdf") if len(past) else None
    ),
    tolerance=0.01,
)
buying.add(
    25,
    "was_verified",
    f.last(f.col("profile__is_verified")),
    lambda past: latest(pd.merge_asof(past, snapshots, on="time", by="user").is_verified),
)

impressions = project.source("impressions", random.events(900, 60, clicked=[0, 0, 1], **placement))
for number, keys in {21: ("ad", "page"), 22: ("ad", "platform", "region")}.items():
    project.view("_".join(keys), impressions, *keys, hop=None).add(
        number,
        "click_rate_3d",
        f.mean(f.col("clicked")).over(f.days(3)),
        lambda past: hopping(past, 3).clicked.mean(),
    )
