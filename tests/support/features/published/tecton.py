"""Search, advertising, fraud and recommendation features, after Tecton's samples.

The ideas are from github.com/tecton-ai/tecton-sample-repo.
"""

import numpy as np
import pandas as pd

import tondo.features as f
from tests.support.features.published.project import (
    DAY,
    START,
    Project,
    Random,
    distance_km,
    latest,
    total,
    within,
)

random = Random(4)
users, ads, merchants = range(4), range(8), range(6)
vectors = random.rng.normal(size=(30, 4)).tolist()
position = {"lat": (30, 48), "lon": (-120, -75)}
categories = [f"category_{number}" for number in range(14)]
project = Project(
    random.requests(
        [
            "2024-01-15 09:30",
            "2024-02-10 17:45",
            "2024-03-20 02:10",
            "2024-04-08 12:00",
            "2024-05-20 12:00",
        ],
        user=users,
        recipient=users,
        ad=ads,
        merchant=merchants,
        article=range(3),
        amount=(1, 200),
        query=["red shoes", "shoes", "bored cat in red", "tired dog"],
        vector=vectors,
        **position,
    )
)
amount, hour = f.col("amount"), f.hours(1)


def cosine(left: list[float], right: list[float]) -> float:
    """Returns the cosine of the angle between two vectors."""
    return np.dot(left, right) / np.linalg.norm(left) / np.linalg.norm(right)


# Search and advertising
words = f.col("query").split(" ")
project.on_request(27, "words", words, lambda row: row.query.split())
project.on_request(28, "word_count", words.length(), lambda row: len(row.query.split()))
project.on_request(29, "has_red", words.contains("red"), lambda row: "red" in row.query.split())

impressions = project.source("impressions", random.events(300, 100, user=users, ad=ads))
project.view("viewer", impressions, "user").add(
    30,
    "ads_7d",
    f.distinct(f.col("ad")).over(f.days(7)),
    lambda past: within(past, "7D").ad.nunique(),
)

embeddings = project.source(
    "embeddings", random.events(60, 10, user=users, ad=ads, user_vector=vectors, ad_vector=vectors)
)
taste, ad = project.view("taste", embeddings, "user"), project.view("ad", embeddings, "ad")
taste.add_latest(31, "user_vector")
ad.add_latest(31, "ad_vector")
project.on_request(
    31,
    "ad_similarity",
    f.cosine(f.ref("taste:user_vector"), f.ref("ad:ad_vector")),
    lambda row: cosine(latest(taste.past(row).user_vector), latest(ad.past(row).ad_vector)),
)
project.on_request(
    32,
    "query_similarity",
    f.cosine(f.ref("taste:user_vector"), f.col("vector")),
    lambda row: cosine(latest(taste.past(row).user_vector), row.vector),
)

# Users
signups = random.table([START - DAY] * 4, **position).assign(
    user=users,
    card=["4111", "5500", "6011", "3400"],
    born=pd.to_datetime(["1970-05-17", "2006-02-20", "2010-12-01", "1955-01-09"], utc=True),
)
profile = project.view("profile", project.source("signups", signups), "user")
profile.roles["recipient"] = {"user": "recipient"}
profile.add_latest(35, "born")
profile.add_latest(47, "lat", "lon")
networks = {"4": "Visa", "5": "Mastercard", "6": "Discover"}
profile.add(
    37,
    "card_network",
    f.last(f.col("card")).substring(0, 1).lookup(networks, default="other"),
    lambda past: networks.get(latest(past.card)[0], "other"),
)
profile.add(
    38,
    "birth_date",
    f.ref("born").strftime("%Y-%m-%d"),
    lambda past: latest(past.born).date().isoformat(),
)
profile.add(
    49,
    "age_days",
    ((f.query_time() - f.ref("born")) / f.days(1)).floor(),
    lambda past, row: (row.time - latest(past.born)).days,
)
home, homes = (f.ref("profile:lat"), f.ref("profile:lon")), signups[["lat", "lon"]].to_numpy()
project.on_request(
    47,
    "km_from_home",
    f.geo_distance(f.col("lat"), f.col("lon"), *home),
    lambda row: distance_km(row.lat, row.lon, *homes[row.user]),
)
project.on_request(
    48,
    "km_between_homes",
    f.geo_distance(*home, f.ref("recipient:lat"), f.ref("recipient:lon")),
    lambda row: distance_km(*homes[row.user], *homes[row.recipient]),
)

# Payments, with a burst before most requests so that short windows have events.
columns = {
    "user": users,
    "merchant": merchants,
    "category": categories,
    "is_fraud": [0, 0, 1],
    "amount": [9.99 * n for n in range(1, 16)],
}
bursts = [
    time - pd.Timedelta(seconds=n * n)
    for time in project.spine.time.unique()[1:4]
    for n in range(75)
]
payments = project.source(
    "payments",
    pd.concat(
        [random.events(400, 100, **columns), random.table(bursts, **columns)], ignore_index=True
    ),
    joins=[profile.definition()],
)
payer = project.view("payer", payments, "user", ttl=f.days(30))
merchant = project.view("merchant", payments, "merchant")
pair = project.view("pair", payments, "user", "merchant")
payer.add_latest(33, "amount", ttl="30D")
for days in (1, 30, 90):
    merchant.add(
        34,
        f"fraud_share_{days}d",
        f.mean(f.col("is_fraud")).over(f.days(days)),
        lambda past: within(past, days * DAY).is_fraud.mean(),
    )
    pair.add(
        40,
        f"payments_{days}d",
        f.count().over(f.days(days)),
        lambda past: len(within(past, days * DAY)),
    )
payer.add(
    35,
    "was_adult",
    f.last(f.col("time") - f.col("profile__born") > f.days(18 * 365)),
    lambda past, row: latest(within(past, "30D").time - signups.born[row.user] > 18 * 365 * DAY),
)
payer.add(
    36,
    "merchants_30d",
    f.approx_distinct(f.col("merchant")).over(f.days(30)),
    lambda past: within(past, "30D").merchant.nunique(),
)
payer.add(
    39,
    "median_30d",
    f.median(amount).over(f.days(30)),
    lambda past: within(past, "30D").amount.median(),
    tolerance=0.01,
)
payer.add(
    41,
    "daily_sums",
    f.concat_list(*(f.sum(amount).over(f.days(1), ending=f.days(n)) for n in range(7))),
    lambda past: [total(within(past, DAY, ending=n * DAY).amount) for n in range(7)],
)
for category in categories:
    is_in_category = f.col("category") == category
    payer.add(
        42,
        f"sum_{category}",
        f.sum(amount).over(f.days(30)).where(is_in_category),
        lambda past: total(past.amount[(past.category == category) & (past.ago <= 30 * DAY)]),
    )
    payer.add(
        42,
        f"mean_{category}",
        f.mean(amount).over(f.days(30)).where(is_in_category),
        lambda past: past.amount[(past.category == category) & (past.ago <= 30 * DAY)].mean(),
    )
payer.add(
    43,
    "weekend_payments_30d",
    f.count().over(f.days(30)).where(f.col("time").weekday() >= 5),
    lambda past: (within(past, "30D").time.dt.day_of_week >= 5).sum(),
)
project.on_request(45, "is_high", amount > 100, lambda row: row.amount > 100)
payer.features["mean_1d"] = f.mean(amount).over(f.days(1))
project.on_request(
    46,
    "is_above_mean",
    amount > f.ref("payer:mean_1d").fill_null(0),
    lambda row: row.amount > np.nan_to_num(within(payer.past(row), "1D").amount.mean()),
)
for minutes in (1, 30, 60):
    payer.add(
        50,
        f"payments_{minutes}m",
        f.count().over(f.minutes(minutes)),
        lambda past: len(within(past, f"{minutes}min")),
    )
payer.add(
    51,
    "last_10_distinct",
    f.last(amount, k=10, distinct=True).over(hour),
    lambda past: [*within(past, "1h").amount[::-1].unique()[:10]] or None,
)
payer.add(
    52,
    "first_2_distinct",
    f.first(amount, k=2, distinct=True).over(hour),
    lambda past: [*within(past, "1h").amount.unique()[:2]] or None,
)
for name, aggregate in {"min": f.min, "max": f.max, "std": f.stddev}.items():
    payer.add(
        53,
        f"{name}_1h",
        aggregate(amount).over(hour),
        lambda past: within(past, "1h").amount.agg(name),
    )
payer.add(
    54,
    "variance_1h",
    f.variance(amount, ddof=0).over(hour),
    lambda past: within(past, "1h").amount.var(ddof=0),
)
payer.add(
    55,
    "first_2",
    f.first(amount, k=2).over(hour),
    lambda past: [*within(past, "1h").amount][:2] or None,
)

# Recommendations
actions = project.source(
    "actions", random.events(150, 140, article=range(3), kind=["click", "cart", "order"])
)
project.view("article", actions, "article").add(
    56,
    "actions_30d",
    f.count().over(f.days(30)).by("kind"),
    lambda past: within(past, "30D").kind.value_counts().to_dict(),
)
