"""Credit risk features, after a solution to the Home Credit competition.

The ideas are from github.com/js-aguiar/home-credit-default-competition.
"""

import math

import numpy as np
import pandas as pd

import tondo.features as f
from tests.support.features.published.project import (
    DAY,
    Project,
    Random,
    latest,
    ratio,
    total,
    within,
)

random = Random(7)
people = range(5)
documents, scores = [f"document_{n}" for n in range(8)], ["score_1", "score_2", "score_3"]
form = {
    "age": range(20, 70),
    "education": ["school", "degree"],
    "job": ["driver", "clerk"],
    "income": (2e4, 9e4),
    "credit": (1e4, 9e4),
    "annuity": (2e3, 6e3),
    **{name: [np.nan, 0.11, 0.35, 0.52, 0.68, 0.9] for name in scores},
}
project = Project(
    random.requests(
        ["2024-04-01", "2025-02-11", "2026-06-20", "2027-04-01"],
        per_time=5,
        person=people,
        price=(1e4, 9e4),
        employed=[-2000, -340, -15, 365_243],
        **{name: [0, 1] for name in documents},
        **form,
    )
)


def fields(row: tuple, names: list[str]) -> pd.Series:
    """Returns some fields of an application."""
    return pd.Series([getattr(row, name) for name in names])


# The application
flags = f.concat_list(*map(f.col, documents))
project.on_request(90, "documents", flags.sum(), lambda row: fields(row, documents).sum())
project.on_request(
    91,
    "document_kurtosis",
    flags.kurtosis(bias=False),
    lambda row: fields(row, documents).kurtosis(),
)
age_edges = [27, 40, 50, 65]
age_band = f.col("age").bins(age_edges)
project.on_request(92, "age_band", age_band, lambda row: np.digitize(row.age, age_edges))
a, b, c = map(f.col, scores)
project.on_request(93, "score_product", a * b * c, lambda row: math.prod(fields(row, scores)))
project.on_request(
    93, "weighted_score", 2 * a + b + 3 * c, lambda row: fields(row, scores) @ [2, 1, 3]
)
project.on_request(94, "min_score", f.least(a, b, c), lambda row: fields(row, scores).min())
project.on_request(94, "max_score", f.greatest(a, b, c), lambda row: fields(row, scores).max())
project.on_request(
    95,
    "median_score",
    f.concat_list(a, b, c).median(),
    lambda row: fields(row, scores).dropna().median(),
)
for name in ("annuity", "price", "income"):
    project.on_request(
        96,
        f"credit_to_{name}",
        f.col("credit") / f.col(name),
        lambda row: row.credit / getattr(row, name),
    )
project.on_request(
    97,
    "employed",
    f.when(f.col("employed") == 365_243).then(None).otherwise(f.col("employed")),
    lambda row: row.employed if row.employed < 0 else None,
)

# Similar applicants
applications = project.source("applications", random.events(300, 1200, **form))
background = project.view(
    "background",
    applications,
    "education",
    "job",
    "age_band",
    key={"age_band": age_band},
    lookup={"age_band": age_band},
    matches=lambda events, row: (
        (events.education == row.education)
        & (events.job == row.job)
        & (np.digitize(events.age, age_edges) == np.digitize(row.age, age_edges))
    ),
)
# Over all history, a median is accurate to 1 %.
background.add(
    98,
    "median_income",
    f.median(f.col("income")),
    lambda past: past.income.median(),
    tolerance=0.01,
)
term_edges = [7, 12, 20]
term_band = (f.col("credit") / f.col("annuity")).bins(term_edges)
term = project.view(
    "term",
    applications,
    "term_band",
    key={"term_band": term_band},
    lookup={"term_band": term_band},
    matches=lambda events, row: (
        np.digitize(events.credit / events.annuity, term_edges)
        == np.digitize(row.credit / row.annuity, term_edges)
    ),
)
term.add(99, "score_stddev", f.stddev(a), lambda past: past.score_1.std())

# The credit bureau
reports = random.events(
    120,
    1200,
    person=people,
    status=["active", "closed"],
    credit=(1e3, 9e4),
    debt=(0, 1e4),
    overdue=(0, 500),
)
bureau, debt = project.view("bureau", project.source("reports", reports), "person"), f.col("debt")
for name, aggregate, reduce in (("sum", f.sum, total), ("mean", f.mean, pd.Series.mean)):
    for status in ("active", "closed"):
        bureau.add(
            100,
            f"{status}_debt_{name}",
            aggregate(debt).where(f.col("status") == status),
            lambda past: reduce(past.debt[past.status == status]),
        )
    for days in (180, 1080):
        bureau.add(
            101,
            f"debt_{name}_{days}d",
            aggregate(debt).over(f.days(days)),
            lambda past: reduce(within(past, days * DAY).debt),
        )
bureau.add(
    102,
    "debt_to_credit",
    f.sum(debt) / f.sum(f.col("credit")),
    lambda past: ratio(past.debt.sum(), past.credit.sum()),
)
bureau.add_latest(103, "overdue")

# Monthly statements
statements = random.events(
    300,
    1200,
    loan=range(30),
    is_late=[0, 0, 1],
    remaining=range(36),
    balance=(0, 5e3),
    limit=(5e3, 9e3),
)
statements["person"] = statements.loan % len(people)
loans = project.view("loans", project.source("statements", statements), "person")
loans.add(
    104,
    "mean_late_share",
    f.mean(f.col("is_late")).by("loan").values().mean(),
    lambda past: past.groupby("loan").is_late.mean().mean(),
)
loans.add(
    105,
    "open_instalments",
    f.last(f.col("remaining")).by("loan").values().sum(),
    lambda past: total(past.groupby("loan").remaining.last()),
)
late_by_loan = f.sum(f.col("is_late")).by("loan")
latest_loans = f.last(f.col("loan"), k=3, distinct=True)
loans.add(
    106,
    "late_in_3_latest_loans",
    f.concat_list(*(late_by_loan.get(latest_loans[n]) for n in range(3))).sum(),
    lambda past: total(
        past.is_late[past.loan.isin(past.groupby("loan").time.max().nlargest(3).index)]
    ),
)
loans.add(
    112,
    "max_limit_use",
    f.max(f.col("balance") / f.col("limit")),
    lambda past: (past.balance / past.limit).max(),
)

# Payments, of which an instalment can have several
frame = random.events(800, 1200, instalment=range(240), paid=(20, 200))
frame = frame.assign(
    loan=frame.instalment % 30,
    person=frame.instalment % len(people),
    owed=300.0 + frame.instalment,
    due=frame.time - pd.to_timedelta(random.rng.integers(-15, 20, len(frame)), unit="D"),
)
payments = project.source("payments", frame)
payer = project.view("payer", payments, "person")
delay = f.col("time") - f.col("due")
days_overdue = f.greatest(delay / f.days(1), 0)


def overdue(past: pd.DataFrame) -> pd.Series:
    """Returns how many days late each payment was."""
    return (past.time - past.due).dt.days.clip(lower=0)


payer.add(107, "mean_overdue", f.mean(days_overdue), lambda past: overdue(past).mean())
payer.add(
    108, "week_late_share", f.mean(delay > f.days(7)), lambda past: (overdue(past) > 7).mean()
)
payer.add(
    109,
    "mean_share_paid",
    f.sum(f.col("paid") / f.col("owed")).by("instalment").values().mean(),
    lambda past: (
        past.groupby("instalment").paid.sum() / past.groupby("instalment").owed.first()
    ).mean(),
)
for count in (12, 120):
    payer.add(
        110,
        f"overdue_trend_{count}",
        f.slope(days_overdue, f.col("time")).over(f.events(count)),
        lambda past: np.polyfit(-past.ago.tail(count) / DAY, overdue(past).tail(count), 1)[0],
    )
payer.add_latest(111, "loan")
loan = project.view(
    "loan",
    payments,
    "loan",
    lookup={"loan": f.ref("payer:loan")},
    matches=lambda events, row: events.loan == latest(payer.past(row).loan),
)
for name, aggregate in {"mean": f.mean, "max": f.max, "std": f.stddev}.items():
    loan.add(111, f"{name}_overdue", aggregate(days_overdue), lambda past: overdue(past).agg(name))
