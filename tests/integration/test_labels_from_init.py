"""Projects that ``tondo init`` writes for messy tables of events train on the right labels."""

from __future__ import annotations

import runpy
import sys
from dataclasses import dataclass, field
from pathlib import Path
from types import SimpleNamespace

import pyarrow.parquet as pq
import pytest

import tondo
from tests.support.training.drafting.events import (
    assert_same_labels,
    load_project,
    purchases,
    query,
    reference_labels,
    run_init,
    training_rows,
)
from tondo.features.durations import DAY

pytestmark = pytest.mark.thorough
ORDERS = purchases(3, customers=250)
LINES = """SELECT t.* EXCLUDE amount, range + 1 AS quantity, amount AS unit_price,
    'p' || hash(order_id, range) % 40 AS product_id
    FROM t, range(3) WHERE range <= hash(order_id) % 3"""
PRODUCTS = (
    "SELECT 'p' || range AS product_id, if(range < 20, 'food', 'toys') AS aisle FROM range(40)"
)
KINDS = (
    "SELECT *, ['view', 'purchase', 'purchase', NULL][(1 + hash(order_id) % 4)::INT] AS kind FROM t"
)
REFUNDS = "SELECT * REPLACE (if(hash(order_id) % 9 = 0, -amount, amount) AS amount) FROM t"
DATES = "SELECT * REPLACE (ordered_at::DATE AS ordered_at) FROM t"
GUESTS = """SELECT * REPLACE (
    if(hash(order_id) % 7 = 0, NULL, customer_id[2:]::DOUBLE) AS customer_id) FROM t"""


@dataclass
class Case:
    """Options and tables for init, and the same label in SQL, over the rows of ``events``."""

    options: str
    orders: str
    outcome: str
    days: int
    active_days: int = 0
    active: str = "true"
    others: dict[str, str] = field(default_factory=dict)
    events: str = "orders"
    zone: str = "UTC"


CASES = {
    "missing ids": Case("churn", GUESTS, "count(e.t) = 0", 60, 60),
    "per event": Case("event --every event", "FROM t", "count(e.t) > 0", 7),
    "baskets": Case("count", LINES, "count(DISTINCT order_id)", 30, 90),
    "per basket": Case("event --every event", LINES, "count(e.t) > 0", 7),
    "product": Case(
        "sum:quantity*unit_price", LINES, "ifnull(sum(quantity * unit_price), 0)", 30, 90
    ),
    "views": Case(
        "event --where kind=purchase", KINDS, "count(*) FILTER (kind = 'purchase') > 0", 7, 90
    ),
    "negation": Case(
        "count --where kind!=view --where amount>20",
        KINDS,
        "count(*) FILTER (kind IS DISTINCT FROM 'view' AND amount > 20)",
        30,
        90,
    ),
    "refunds": Case("churn", REFUNDS, "count(*) FILTER (amount > 0) = 0", 30, 30, "amount > 0"),
    "refunds count": Case("churn --where none", REFUNDS, "count(e.t) = 0", 30, 30),
    "net sum": Case("sum:amount", REFUNDS, "ifnull(sum(amount), 0)", 30, 90),
    "dates": Case("count", DATES, "count(e.t)", 14, 90, zone="Europe/London"),
    "per date": Case("count --every event", DATES, "count(e.t)", 7, zone="America/New_York"),
    "lookup": Case(
        "event --where products.aisle=toys",
        LINES,
        "count(*) FILTER (aisle = 'toys') > 0",
        14,
        90,
        others={"products": PRODUCTS},
        events="orders JOIN products USING (product_id)",
    ),
    "order lines": Case(
        "sum:quantity",
        "FROM t",
        "ifnull(sum(quantity), 0)",
        30,
        90,
        others={"lines": f"SELECT order_id, product_id, quantity FROM ({LINES})"},
        events="orders JOIN lines USING (order_id)",
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_labels_equal_those_of_sql(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, name: str
) -> None:
    """The model also passes its gates, and the project its generated test."""
    case, store = CASES[name], tondo.open()
    tables = {n: query(sql, t=ORDERS) for n, sql in {"orders": case.orders, **case.others}.items()}
    options = f"--predict {case.options} --next {case.days}d --times {case.zone}"
    project = run_init(tmp_path, options, **tables)
    result = store.train(load_project(store, project), project=project, local=True, promote=True)
    assert result["promoted"], result["why"]

    events = query(
        f"SELECT *, customer_id AS who, ordered_at::TIMESTAMP AS t FROM {case.events}", **tables
    )
    expected = reference_labels(
        events, case.outcome, case.days, active_days=case.active_days, active=case.active
    )
    for rows in training_rows(store, "customer_id", "ordered_at", case.zone):
        assert_same_labels(rows, expected)

    definitions = SimpleNamespace(**runpy.run_path(str(project / "definitions.py")))
    monkeypatch.setitem(sys.modules, "definitions", definitions)
    runpy.run_path(str(project / "test_definitions.py"))["test_only_earlier_events_count"]()
    if (project / "prepare.py").exists():
        prepare = runpy.run_path(str(project / "prepare.py"))["prepare"]
        for table, rows in prepare(project / "raw").items():
            assert len(rows) == len(pq.read_table(project / "data" / f"{table}.parquet"))


@pytest.mark.parametrize("days", [30, 55])
def test_a_label_column_that_looks_ahead_declares_its_delay(tmp_path: Path, days: int) -> None:
    """The test period has mature rows, and no fixed end keeps later ones out."""
    label, store = f"returned_within_{days}d", tondo.open()
    orders = query(f"SELECT *, hash(order_id) % 150 < amount AS {label} FROM t", t=ORDERS)
    project = run_init(tmp_path, f"--predict {label}", orders=orders)
    spine = runpy.run_path(str(project / "models" / label / "model.py"))["MODEL"].spine
    assert (spine.label_delay, spine.complete_until) == (days * DAY, None)
    store.train(load_project(store, project), project=project, local=True)
    assert len(training_rows(store, "customer_id", "ordered_at")[-1]) > len(orders) / 10


def test_monthly_rows_get_calendar_months(tmp_path: Path) -> None:
    """Thirty days from February 1 would include the row for March."""
    sql = "SELECT DISTINCT customer_id, date_trunc('month', ordered_at::DATE) AS billed_on FROM t"
    bills, store = query(sql, t=purchases(3, days=700)), tondo.open()
    project = run_init(tmp_path, "--predict churn --next 30d", bills=bills)
    store.train(load_project(store, project), project=project, local=True)
    expected = query(
        """SELECT a.customer_id AS who, a.billed_on + INTERVAL 1 MONTH AS t,
            (b.billed_on IS NULL)::DOUBLE AS label
        FROM bills a LEFT JOIN bills b
        ON a.customer_id = b.customer_id AND b.billed_on = a.billed_on + INTERVAL 1 MONTH""",
        bills=bills,
    )
    for rows in training_rows(store, "customer_id", "billed_on"):
        assert_same_labels(rows, expected)


def test_no_period_falls_into_an_outage(tmp_path: Path) -> None:
    orders = query("FROM t WHERE ordered_at NOT BETWEEN '2024-09-01' AND '2024-11-10'", t=ORDERS)
    project, store = run_init(tmp_path, "--predict churn --next 30d", orders=orders), tondo.open()
    store.train(load_project(store, project), project=project, local=True)
    for rows in training_rows(store, "customer_id", "ordered_at"):
        assert 0 < rows["label"].to_numpy().mean() < 0.4
