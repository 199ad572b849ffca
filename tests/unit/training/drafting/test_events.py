"""``tondo init`` defines labels for tables of events, and refuses what cannot be learned."""

from __future__ import annotations

import re
import runpy
from pathlib import Path

import pytest

from tests.support.training.drafting.events import purchases, query, run_init
from tests.support.training.drafting.structure import Draft
from tondo.features.errors import TondoError

ORDERS = purchases()
CHURN = "--predict churn --next 30d"
Capture = pytest.CaptureFixture[str]


def refusal(folder: Path, options: str, **tables: object) -> TondoError:
    projects = {*folder.glob("p*")}
    with pytest.raises(TondoError) as caught:
        run_init(folder, options, **tables)
    assert {*folder.glob("p*")} == projects
    return caught.value


@pytest.mark.sampled
@pytest.mark.parametrize(
    "columns",
    [
        "*",
        "customer_id AS email, ordered_at, amount",
        "customer_id AS card_id, hash(order_id) % 9 AS shop_id, ordered_at, amount",
    ],
)
def test_without_a_label_the_offered_options_work(tmp_path: Path, columns: str) -> None:
    """The history is too short for the usual horizons."""
    orders = query(f"SELECT {columns} FROM t", t=purchases(days=100))
    offers = re.findall(r"^  (--predict .*?) +#", refusal(tmp_path, "", orders=orders).hint, re.M)
    assert [offer.split()[1] for offer in offers] == ["event", "churn", "count", "sum:amount"]
    for offer in offers:
        runpy.run_path(str(run_init(tmp_path, offer) / "definitions.py"))


@pytest.mark.parametrize(
    ("horizon", "problem"), [("180d", "needs 568 days"), ("1min", "too uniform")]
)
def test_an_unlearnable_horizon_is_refused_with_one_that_works(
    tmp_path: Path, horizon: str, problem: str
) -> None:
    error = refusal(tmp_path, f"--predict event --next {horizon}", orders=ORDERS)
    assert problem in error.what
    run_init(tmp_path, "--predict event " + re.findall(r"--next \w+", error.hint)[0])


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--predict churn", "requires --next"),
        ("--predict churn --ahead 30d", "Remove --ahead"),
        ("--predict churn --within 30d", "use --next 30d"),
        ("--predict amount --next 14d", "--predict sum:amount --next 14d"),
        ("--predict amount --every 7d", "--every requires --next"),
        ("--predict sum:order_id --next 7d", "Use --predict sum:amount"),
        (f"{CHURN} --every weekly", "--every 7d"),
        (f"{CHURN} --answer value", "Remove --answer"),
        (f"{CHURN} --time none", "Remove --time none"),
        (f"{CHURN} --key order_id", "only one row"),
        (f"{CHURN} --where amount", "not a condition"),
        (f"{CHURN} --where amount>lots", "Use a number"),
        (f"{CHURN} --where amount<0", "has no row where amount < 0"),
        (f"{CHURN} --where customer_id=nobody", "is never 'nobody'"),
    ],
)
def test_mistaken_options_are_explained(tmp_path: Path, options: str, message: str) -> None:
    assert message in str(refusal(tmp_path, options, orders=ORDERS))


def test_a_forecast_declares_that_its_label_is_known_at_once(tmp_path: Path) -> None:
    sales = query("SELECT ordered_at::DATE AS day, sum(amount) AS y FROM t GROUP BY 1", t=ORDERS)
    project = run_init(tmp_path, "--predict y --ahead 7d", sales=sales)
    assert Draft(project).model.spine.label_delay == 0


def test_dates_need_a_horizon_of_whole_days(tmp_path: Path) -> None:
    orders = query("SELECT * REPLACE (ordered_at::DATE AS ordered_at) FROM t", t=ORDERS)
    assert refusal(tmp_path, "--predict event --next 36h", orders=orders).hint == "Use --next 2d."


def test_several_event_tables_need_a_choice(tmp_path: Path) -> None:
    visits = purchases(1).select(["customer_id", "ordered_at"])
    assert "--predict orders.churn" in refusal(tmp_path, CHURN, orders=ORDERS, visits=visits).hint
    project = run_init(tmp_path, "--predict orders.churn --next 30d")
    assert "customer_visits" in (project / "definitions.py").read_text()


def test_a_basket_is_never_its_own_outcome(tmp_path: Path) -> None:
    lines = query(
        "SELECT t.* REPLACE (ordered_at + to_seconds(range) AS ordered_at) FROM t, range(3)",
        t=ORDERS,
    )
    error = refusal(tmp_path, "--predict event --next 7d --every event", lines=lines)
    assert "part of its own label" in error.what


def test_stray_times_do_not_stretch_the_split(tmp_path: Path) -> None:
    strays = "VALUES ('x', 'c1', '1970-01-01', 1), ('y', 'c1', '2025-09-01', 1)"
    orders = query(
        f"FROM t UNION ALL SELECT a, b, c::TIMESTAMPTZ, d FROM ({strays}) s(a, b, c, d)", t=ORDERS
    )
    clean, messy = (
        re.findall(
            "split=.*", (run_init(tmp_path, CHURN, orders=t) / "models/churn/model.py").read_text()
        )
        for t in (ORDERS, orders)
    )
    assert clean == messy != []


@pytest.mark.parametrize("is_joined", [False, True])
def test_attributes_from_the_time_of_the_export_are_left_out(
    tmp_path: Path, is_joined: bool
) -> None:
    customers = query(
        """SELECT customer_id, sum(amount) AS worth, max(ordered_at) > '2024-11-01' AS is_member,
        ['north', 'south'][(1 + hash(customer_id) % 2)::INT] AS region FROM t GROUP BY 1""",
        t=ORDERS,
    )
    tables = {"orders": ORDERS, "customers": customers}
    if is_joined:
        tables = {"orders": query("FROM orders JOIN customers USING (customer_id)", **tables)}
    definitions = (run_init(tmp_path, CHURN, **tables) / "definitions.py").read_text()
    assert {*re.findall(r'f\.col\("(\w+)', definitions)} == {"ordered_at", "amount", "region"}


def test_mixed_kinds_of_events_get_a_where_option(tmp_path: Path, capsys: Capture) -> None:
    sql = "SELECT *, if(hash(order_id) % 5 = 0, 'cancelled', 'paid') AS status FROM t"
    run_init(tmp_path, CHURN, orders=query(sql, t=ORDERS))
    (option,) = re.findall(r"add (--where .*)\.", capsys.readouterr().err)
    run_init(tmp_path, f"{CHURN} {option}")
    notes = capsys.readouterr().err
    assert "where status is not 'cancelled'" in notes
    assert "--where" not in notes


@pytest.mark.sampled
@pytest.mark.parametrize("invoice", ["InvoiceNo", "Invoice", "OrderNumber", "txn_id"])
def test_invoice_lines_with_quantities_and_refunds(tmp_path: Path, invoice: str) -> None:
    quantity = "CASE WHEN hash(order_id) % 10 = 0 THEN -1 ELSE 1 END * (range + 1)"
    columns = f"customer_id, ordered_at, {quantity} AS Quantity, amount AS UnitPrice"
    lines = query(f"SELECT order_id AS {invoice}, {columns} FROM t, range(2)", t=ORDERS)
    project = run_init(tmp_path, "--predict count --next 14d", lines=lines)
    text = (project / "definitions.py").read_text().lower()
    assert f'f.distinct(f.col("{invoice.lower()}")).where(is_counted)' in text
    assert 'amount = f.col("quantity") * f.col("unitprice")' in text
    assert 'is_counted = f.col("quantity").fill_null(0) >= 0' in text


def test_a_likely_arrival_time_is_pointed_out(tmp_path: Path, capsys: Capture) -> None:
    orders = query("SELECT *, ordered_at + INTERVAL 3 DAY AS loaded_at FROM t", t=ORDERS)
    project = run_init(tmp_path, f"{CHURN} --time ordered_at", orders=orders)
    assert 'add available_at="loaded_at"' in capsys.readouterr().err
    assert '"customer_id": "someone"' in (project / "test_definitions.py").read_text()
