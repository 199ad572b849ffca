"""Fraud, loan, retail, price and taxi features, after the Hopsworks tutorials.

The ideas are from github.com/logicalclocks/hopsworks-tutorials.
"""

import math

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
)

random = Random(5)
cards, applicants, products = range(3), range(30), range(6)
position = {"lat": (40.5, 41), "lon": (-74.3, -73.6)}
project = Project(
    random.requests(
        [
            "2024-01-30 09:30",
            "2024-01-31 17:45",
            "2024-02-01 02:10",
            "2024-02-02 12:00",
            "2024-04-20 12:00",
        ],
        card=cards,
        applicant=applicants,
        product=products,
        coin=["btc", "eth"],
        amount=(1, 200),
        age=[12, 18, 19, 26, 40, 46, 65, 66],
        to_lat=(40.5, 41),
        to_lon=(-74.3, -73.6),
        **position,
    )
)
now, amount, lat, lon = f.query_time(), f.col("amount"), f.col("lat"), f.col("lon")
dates = [*pd.date_range("1960-02-03", periods=40, freq="401D", tz="UTC")]

# Card fraud
issued = random.table([START] * 3, born=dates).assign(
    card=cards, expires=["02/24", "11/25", "07/28"]
)
holder = project.view("holder", project.source("cards", issued), "card")
holder.add(
    57,
    "age_years",
    (now - f.last(f.col("born"))) / f.days(365),
    lambda past, row: (row.time - latest(past.born)) / (365 * DAY),
)
holder.add(
    58,
    "days_until_expiry",
    (f.last(f.col("expires")).parse_time("%m/%y") - now) / f.days(1),
    lambda past, row: (
        (pd.to_datetime(latest(past.expires), format="%m/%y", utc=True) - row.time) / DAY
    ),
)


def with_request(past: pd.DataFrame, row: tuple) -> pd.DataFrame:
    """Returns four hours of payments up to and including this one, with the distance moved."""
    rows = pd.concat([past, pd.DataFrame([row])], ignore_index=True)
    rows["km"] = distance_km(rows.lat, rows.lon, rows.lat.shift(), rows.lon.shift())
    return rows[rows.time >= row.time - pd.Timedelta(hours=4)]


payments = random.events(300, 5, card=cards, amount=(1, 200), **position)
payments["time"] += 28 * DAY
card = project.view("card", project.source("payments", payments), "card")
card.add_latest(59, "lat", "lon")
project.on_request(
    59,
    "km_from_previous",
    f.geo_distance(lat, lon, f.ref("card:lat"), f.ref("card:lon")),
    lambda row: latest(with_request(card.past(row), row).km),
)
card.add(
    60,
    "days_since_previous",
    (now - f.last(f.col("time"))) / f.days(1),
    lambda past: past.ago.min() / DAY,
)
card.add(
    61,
    "mean_4h",
    f.mean(amount).over(f.hours(4)).including_request(),
    lambda past, row: with_request(past, row).amount.mean(),
)
card.add(
    62,
    "stddev_4h",
    f.stddev(amount).over(f.hours(4)).including_request(),
    lambda past, row: with_request(past, row).amount.std(),
)
step_km = f.geo_distance(lat, lon, f.previous(lat), f.previous(lon))
card.add(
    63,
    "mean_km_4h",
    f.mean(step_km).over(f.hours(4)).including_request(),
    lambda past, row: with_request(past, row).km.mean(),
)

# Loan approval
forms = random.events(
    30,
    20,
    ownership=["RENT", "OWN", "NONE", "ANY"],
    accounts=range(3),
    mortgages=[np.nan, np.nan, 0, 1, 4, 7],
    first_credit=dates,
).assign(applicant=applicants)
applications = project.source("applications", forms)
applicant = project.view("applicant", applications, "applicant")
ownership = f.last(f.col("ownership"))
applicant.add(
    64,
    "ownership",
    f.when(ownership.is_in(["NONE", "ANY"])).then("OTHER").otherwise(ownership),
    lambda past: latest(past.ownership.replace(["NONE", "ANY"], "OTHER")),
)
applicant.add_latest(65, "accounts", "mortgages")
peers = project.view(
    "accounts",
    applications,
    "accounts",
    lookup={"accounts": f.ref("applicant:accounts")},
    matches=lambda events, row: events.accounts == forms.accounts[row.applicant],
)
peers.add(65, "mortgages", f.mean(f.col("mortgages")), lambda past: past.mortgages.mean())
filled = forms.mortgages.fillna(forms.groupby("accounts").mortgages.transform("mean").round())
project.on_request(
    65,
    "mortgages",
    f.coalesce(f.ref("applicant:mortgages"), f.ref("same_accounts:mortgages").round()),
    lambda row: filled[row.applicant],
)
applicant.add(
    66,
    "first_credit_year",
    f.last(f.col("first_credit")).year(),
    lambda past: latest(past.first_credit).year,
)

# Retail
articles = random.events(
    40, 20, product=products, title=["Strap top", "Béret", "Socks"], colour=["black", "red", None]
)
product = project.view("product", project.source("articles", articles), "product")
product.add(
    67, "title_length", f.last(f.col("title")).length(), lambda past: len(latest(past.title))
)
product.add(
    68,
    "description",
    f.last(f.col("title") + " in " + f.col("colour").fill_null("any colour")),
    lambda past: latest(past.title.str.cat(past.colour, sep=" in ", na_rep="any colour")),
)
project.on_request(
    70,
    "age_band",
    f.col("age").bins([19, 26, 36, 46, 56, 66]),
    lambda row: pd.cut([row.age], [0, 18, 25, 35, 45, 55, 65, 200], labels=False)[0],
)
angle = now.month() * (math.tau / 12)
project.on_request(71, "month_sin", angle.sin(), lambda row: np.sin(row.time.month * np.pi / 6))
project.on_request(71, "month_cos", angle.cos(), lambda row: np.cos(row.time.month * np.pi / 6))


# Daily prices
def strength_index(past: pd.DataFrame) -> float:
    """Returns the relative strength index of the last 14 changes."""
    changes = past.price.diff().tail(14)
    return 100 * changes[changes > 0].sum() / changes.abs().sum()


quotes = random.table(pd.date_range(START, periods=120).repeat(2), price=(900, 1100)).assign(
    coin=["btc", "eth"] * 120
)
coin, price = project.view("coin", project.source("quotes", quotes), "coin"), f.col("price")
for count in (7, 14, 30):
    coin.add(
        72,
        f"mean_{count}",
        f.mean(price).over(f.events(count)),
        lambda past: past.price.tail(count).mean(),
    )
coin.add(
    73, "stddev_30", f.stddev(price).over(f.events(30)), lambda past: past.price.tail(30).std()
)
coin.add(
    74,
    "percent_change",
    f.last(100 * (price / f.previous(price) - 1)),
    lambda past: 100 * latest(past.price.pct_change()),
)
coin.add(
    75,
    "weighted_mean",
    f.decayed_mean(price, half_life=f.days(7)),
    lambda past: latest(past.price.ewm(halflife=7).mean()),
)
change = price - f.previous(price)
gain = f.mean(f.greatest(change, 0)).over(f.events(14))
loss = f.mean(f.greatest(-change, 0)).over(f.events(14))
coin.add(76, "strength_index", 100 - 100 / (1 + gain / loss), strength_index)

# Taxi fares
destination = f.col("to_lat"), f.col("to_lon")
project.on_request(
    77,
    "ride_km",
    f.geo_distance(lat, lon, *destination),
    lambda row: distance_km(row.lat, row.lon, row.to_lat, row.to_lon),
)
for name, airport in {
    "jfk": (40.64, -73.78),
    "ewr": (40.69, -74.17),
    "lga": (40.78, -73.87),
}.items():
    project.on_request(
        77,
        f"pickup_to_{name}",
        f.geo_distance(lat, lon, *airport),
        lambda row: distance_km(row.lat, row.lon, *airport),
    )
    project.on_request(
        77,
        f"dropoff_to_{name}",
        f.geo_distance(*destination, *airport),
        lambda row: distance_km(row.to_lat, row.to_lon, *airport),
    )
