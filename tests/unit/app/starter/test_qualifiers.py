"""``init`` names the columns that change what other columns mean."""

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.doubts import make_orders, run_init
from tondo.app.starter.service.draft.project import draft_project
from tondo.features.reading.format import Format


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("table", "name", "values", "warning"),
    [
        ("payments", "method", ["card", "cash"], ""),
        ("payments", "units", [1, 2, 3], ""),
        ("customers", "spent_2019", [1, 2, 3], ""),
        ("payments", "currency_id", [840, 392], "mix units"),
        ("payments", "paid_in", ["USD", "JPY"], "mix units"),
        ("orders", "uom", ["box", "piece"], "mix units"),
        ("payments", "kind", ["Debit", "Credit"], "For net sums, negate either"),
        ("payments", "state", ["paid", "voided"], "exclude the 'voided' rows"),
        ("payments", "meter", np.arange(600) ** 1.1, "running total"),
        ("customers", "home", ["Asia/Tokyo", "Europe/Rome"], "seems to be a time zone"),
        ("customers", "spent_2020_03", [1, 2, 3], "may not be known until after"),
        ("orders", "days_to_next", [1, 2, 3], "may not be known until after"),
        ("orders", "sample_weight", [1, 2, 3], "all rows are weighted equally"),
    ],
)
def test_a_qualifier_is_named(tmp_path, table, name, values, warning):
    """Ordinary columns get no warning."""
    orders = make_orders()
    payments = orders[["customer_id"]].assign(
        paid_at=orders.ordered_at - pd.Timedelta("5h"), paid=np.random.default_rng(0).random(600)
    )
    customers = pd.DataFrame({"customer_id": range(1, 60)})
    tables = {"orders": orders, "payments": payments, "customers": customers}
    tables[table][name] = np.resize(values, len(tables[table]))
    output = run_init(tmp_path, **tables).replace(
        "Check: customers has only current values, and these", ""
    )
    assert warning in output if warning else "Check:" not in output


def test_a_placeholder_date_does_not_decide_the_half_life(tmp_path):
    """Nor is the time after it called a hole."""
    orders = make_orders()
    orders.loc[100:110, "ordered_at"] = pd.Timestamp("1900")
    assert "has no rows" not in run_init(tmp_path, orders=orders)
    days = np.ptp(make_orders().ordered_at).days // 2
    assert f"half_life=days({days})" in (tmp_path / "p/models/returned/model.py").read_text()


def test_a_censored_label_gets_a_warning(tmp_path):
    """Patients who are still alive have not reached their survival time."""
    random = np.random.default_rng(0)
    rows = pd.DataFrame({"age": random.integers(30, 90, 600), "status": random.integers(0, 2, 600)})
    rows.assign(time=random.gamma(2, 200, 600)).to_csv(tmp_path / "trial.csv", index=False)
    lines = draft_project(tmp_path / "p", "p", [tmp_path / "trial.csv"], "time", format=Format())
    assert any("that time is censored" in line for line in lines)
