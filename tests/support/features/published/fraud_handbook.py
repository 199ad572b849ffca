"""Card fraud features, after the Fraud Detection Handbook.

The ideas are from github.com/Fraud-Detection-Handbook/fraud-detection-handbook.
"""

import tondo.features as f
from tests.support.features.published.project import (
    DAY,
    Project,
    Random,
    within,
)

frame = Random(1).events(
    600, 60, customer=range(5), terminal=range(4), amount=(1, 200), is_fraud=[0, 0, 1]
)
# The scored payments are also in the source, and must count only once.
project = Project(frame.iloc[::40].drop(columns="is_fraud"))
payments = project.source("payments", frame)

project.on_request(
    1,
    "is_weekend",
    f.query_time().weekday() >= 5,
    lambda row: row.time.day_name() in ("Saturday", "Sunday"),
)
project.on_request(2, "is_night", f.query_time().hour() <= 6, lambda row: row.time.hour <= 6)

customer = project.view("customer", payments, "customer")
terminal = project.view("terminal", payments, "terminal")
for days in (1, 7, 30):
    rolling = frame.set_index("time").groupby("customer").amount.rolling(f"{days}D")
    counts, means = rolling.count(), rolling.mean()
    customer.add(
        3,
        f"payments_{days}d",
        f.count().over(f.days(days)).including_request(),
        lambda _, row: counts[row.customer, row.time],
    )
    customer.add(
        4,
        f"mean_amount_{days}d",
        f.mean(f.col("amount")).over(f.days(days)).including_request(),
        lambda _, row: means[row.customer, row.time],
    )
    # Fraud takes a week to be confirmed.
    terminal.add(
        5,
        f"payments_{days}d",
        f.count().over(f.days(days), ending=f.days(7)),
        lambda past: len(within(past, days * DAY, ending="7D")),
    )
    terminal.add(
        6,
        f"fraud_share_{days}d",
        f.mean(f.col("is_fraud")).over(f.days(days), ending=f.days(7)),
        lambda past: within(past, days * DAY, ending="7D").is_fraud.mean(),
    )
