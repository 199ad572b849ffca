"""Credit scoring and fraud features, after Feast's tutorials.

The ideas are from feast-aws-credit-scoring-tutorial and feast-gcp-fraud-tutorial, both at
github.com/feast-dev.
"""

import tondo.features as f
from tests.support.features.published.project import (
    Project,
    Random,
    within,
)

random = Random(2)
ids = range(6)
project = Project(
    random.requests(
        ["2024-01-20", "2024-03-01", "2024-04-10", "2024-07-10"],
        zipcode=ids,
        person=ids,
        account=ids,
    )
)

census = random.events(
    20,
    120,
    zipcode=ids,
    population=range(500, 9000),
    wages=(1e6, 9e7),
    tax_returns=range(100, 4000),
    city=["Salem", "Dover", "Troy"],
    state=["OR", "DE", "NY"],
    kind=["primary", "other"],
)
zipcode = project.view("zipcode", project.source("census", census), "zipcode", ttl=f.days(3650))
zipcode.add_latest(7, "population", "wages", "tax_returns", ttl="3650D")
zipcode.add_latest(8, "city", "state", "kind", ttl="3650D")

reports = random.events(
    25,
    120,
    person=ids,
    card_due=(0, 9e3),
    mortgage_due=(0, 9e5),
    loan_due=(0, 5e4),
    enquiries=range(10),
)
credit = project.view("credit", project.source("reports", reports), "person", ttl=f.days(90))
credit.add_latest(9, "card_due", "mortgage_due", "loan_due", ttl="90D")
credit.add_latest(10, "enquiries", ttl="90D")

accounts = random.events(
    20, 120, account=ids, credit_score=range(300, 850), age_days=range(2000), has_2fa=[True, False]
)
account = project.view("account", project.source("accounts", accounts), "account")
account.add_latest(12, "credit_score", "age_days", "has_2fa")

transfers = random.events(400, 120, account=ids, is_fraud=[True, False, False, False])
activity = project.view("activity", project.source("transfers", transfers), "account")
activity.add(11, "transfers_7d", f.count().over(f.days(7)), lambda past: len(within(past, "7D")))
activity.add(
    13,
    "had_fraud_7d",
    f.count().over(f.days(7)).where(f.col("is_fraud")) > 0,
    lambda past: within(past, "7D").is_fraud.any(),
)
