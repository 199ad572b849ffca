"""``init`` says where data may mean something else, and its hints work."""

from __future__ import annotations

import runpy
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.doubts import make_orders, run_init
from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.reading.format import Format


def test_a_file_name_that_no_source_can_have_is_refused(tmp_path: Path) -> None:
    """Nothing is written."""
    with pytest.raises(BadInput, match="only ASCII is allowed"):
        run_init(tmp_path, **{"kjøp 1": make_orders()})
    assert not (tmp_path / "p").exists()


def test_rows_with_an_unread_id_are_kept(tmp_path: Path) -> None:
    """Equal timestamps do not prove that rows are duplicates."""
    orders = pd.concat([make_orders(), make_orders()[::10]])
    orders["order_id"] = [b"\xff%d" % n for n in range(len(orders))]
    assert "60 duplicate rows, which all count" in run_init(tmp_path, orders=orders)


def test_a_class_of_only_the_newest_rows_is_named(tmp_path: Path) -> None:
    """With those cells empty, the outcome is a probability again."""
    orders = make_orders()
    orders.loc[560:, "returned"] = "pending"
    output = run_init(tmp_path / "before", orders=orders)
    assert "'pending' in all of the newest 40 rows" in output
    orders.loc[560:, "returned"] = None
    assert "The probability that" in run_init(tmp_path / "after", orders=orders)


def _definitions(folder):
    return (folder / "p" / "definitions.py").read_text()


def test_codes_are_text_if_their_name_or_an_option_says_so(tmp_path):
    """As numbers, 250.0 and 250.00 would be one, and V57 would be lost."""
    orders = make_orders().assign(
        icd9_code=["250.0", "250.00", "401.9"] * 200, illness=["V57", *range(100, 699)]
    )
    orders.to_csv(file := tmp_path / "orders.csv", index=False)
    create_from_tables(tmp_path / "p", "p", [file], "returned", format=Format(), ids="illness")
    assert '"icd9_code": str' in _definitions(tmp_path)
    assert '"illness": str' in _definitions(tmp_path)


def test_a_category_stays_an_input_when_a_table_describes_it(tmp_path):
    """The table's columns cannot tell web from app."""
    channels = pd.DataFrame({"channel": ["web", "app", "shop"], "online": [1, 1, 0]})
    run_init(
        tmp_path, orders=make_orders().assign(channel=[*channels.channel] * 200), channels=channels
    )
    assert 'f.last(f.col("online"))' in _definitions(tmp_path)
    assert '"channel": f.col("channel")' in _definitions(tmp_path)


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(4))
def test_a_row_number_is_no_evidence_of_a_tenant(tmp_path, seed):
    """It is alike in any rows that are close in time."""
    random, channels = np.random.default_rng(seed), ["web", "app", "shop"]
    visits = pd.DataFrame(
        {
            "visit_id": range(1, 3_001),
            "customer_id": random.integers(1, 200, 3_000),
            "visited_at": pd.date_range("2020-01-01", periods=3_000, freq="171min"),
            "channel": random.choice(channels, 3_000),
        }
    )
    output = run_init(tmp_path, orders=make_orders().assign(channel=channels * 200), visits=visits)
    assert "consistent only when" not in output


def test_emptied_cells_are_counted_and_keep_the_kind_of_model(tmp_path):
    """One fraction among zeros and ones does not turn the label into a quantity."""
    orders = make_orders().astype({"amount": str}).replace({"yes": "1", "no": "0"})
    orders.loc[7, "returned"], orders.loc[:4, "amount"] = "0.5", ">250"
    output = run_init(tmp_path, orders=orders)
    assert "invalid in a 0/1 column" in output
    assert "(5 cells)" in output
    assert "answer=" not in (tmp_path / "p/models/returned/model.py").read_text()


@pytest.mark.parametrize("other", ["yes", "exchanged"])
def test_labels_that_are_not_known_yet_are_questioned(tmp_path, other):
    """Recent orders have not had the time to be returned."""
    orders = make_orders()
    assert "of the newest" not in run_init(tmp_path / "before", orders=orders)
    orders.loc[519, "returned"], orders.loc[520:, "returned"] = "yes", "no"
    orders.loc[:500:5, "returned"] = other
    assert "in all of the newest 80 rows" in run_init(tmp_path / "after", orders=orders)


@pytest.mark.parametrize("is_same", [False, True])
def test_a_column_does_not_displace_a_calendar_feature(tmp_path, is_same):
    """Unless it has the same values."""
    orders = make_orders()
    orders["hour"] = orders.ordered_at.dt.hour if is_same else orders.index % 7
    run_init(tmp_path, orders=orders)
    assert ("f.query_time().hour()" in _definitions(tmp_path)) != is_same


def test_parts_of_a_table_can_be_combined_as_the_hint_says(tmp_path):
    """Their names differ in a word, so they are not combined without asking."""
    parts = tmp_path / "data" / "orders"
    parts.mkdir(parents=True)
    with pytest.raises(BadInput) as refused:
        run_init(parts, orders_app=make_orders()[::2], orders_web=make_orders()[1::2])
    assert "a folder data/NAME" in refused.value.hint
    output = create_from_tables(tmp_path / "p", "p", [parts.parent], "returned", format=Format())
    assert "orders combines 2 files" in "\n".join(output)


@pytest.mark.parametrize(
    ("name", "spelling"),
    [
        ("x", "%Y年%m月%d日 %H時%M分"),
        ("x", "%Y년 %m월 %d일 %H시"),
        ("x", "[%d/%b/%Y:%H:%M:%S +0000]"),
        ("x", '="%Y-%m-%d %H:%M"'),
        ("x", "'%Y-%m-%d"),
        ("x", "/Date(%s000)/"),
        ("ordered_at", "%d-%b"),
        ("order_date", "day %j of %Y"),
    ],
)
def test_an_unreadable_time_is_a_question(tmp_path, name, spelling):
    """Its name or its values show that it is one."""
    orders = make_orders()
    orders[name] = orders.pop("ordered_at").dt.strftime(spelling)
    with pytest.raises(BadInput, match="--time none"):
        run_init(tmp_path, orders=orders)


def test_a_list_with_many_repeated_ids_is_not_added_up(tmp_path):
    """The sum of two ages means nothing."""
    customers = pd.DataFrame({"id": [*range(1, 60), *range(1, 20)], "age": [30, 41, 52] * 26})
    assert "19 rows of customers have a duplicate id" in run_init(
        tmp_path, orders=make_orders(), customers=customers
    )


def test_a_random_split_prefers_columns_without_gaps(tmp_path):
    """Rows that lack a column of the split would not be learned."""
    orders = make_orders()[["amount", "returned"]].assign(
        weight=np.random.default_rng(2).random(600)
    )
    orders.loc[:2, "weight"] = None
    assert "Excluded from training" not in run_init(tmp_path, orders=orders)


def test_versions_with_two_keys_are_linked_by_both(tmp_path):
    """By one alone, a feature would be the price in an arbitrary store."""
    random, starts = np.random.default_rng(3), pd.to_datetime(["2019-01-01", "2020-05-17"])
    keys = {"store_id": range(1, 5), "product_id": range(1, 21)}
    index = pd.MultiIndex.from_product([*keys.values(), starts], names=[*keys, "valid_from"])
    prices = index.to_frame(index=False).assign(price=random.random(160))
    prices["valid_to"] = prices.groupby([*keys]).valid_from.shift(-1)
    orders = make_orders().assign(**{name: random.choice(ids, 600) for name, ids in keys.items()})
    assert run_init(tmp_path, orders=orders, prices=prices).count("from prices, as of") == 1


@pytest.mark.parametrize("header", ["Amount (€)", "Amount %", "Amount", "AMOUNT $"])
def test_headers_with_other_symbols_are_named(tmp_path: Path, header: str) -> None:
    """Case and brackets do not matter."""
    first = make_orders()[:300].rename(columns={"amount": "Amount ($)"})
    second = make_orders()[300:].rename(columns={"amount": header})
    output = run_init(tmp_path, orders_1=first, orders_2=second)
    assert ("are read as one column" in output) == ("$" not in header)


def test_row_names_with_gaps_are_not_an_input(tmp_path: Path) -> None:
    """R writes them for a subset of a data frame."""
    assert "Left out: rownames" in run_init(
        tmp_path, orders=make_orders().assign(rownames=range(0, 1800, 3))
    )


def test_options_that_remove_a_table_or_do_nothing_are_named(tmp_path: Path) -> None:
    """The reason for the unused table is the option, not a lack of matching keys."""
    make_orders().to_parquet(tmp_path / "orders.parquet")
    pd.DataFrame({"id": range(1, 60), "age": 30}).to_parquet(tmp_path / "customers.parquet")
    link, format = "orders.customer_id=none", Format(sheet="2020", encoding="latin-1")
    paths = sorted(tmp_path.iterdir())
    output = "\n".join(
        create_from_tables(tmp_path / "p", "p", paths, "returned", format=format, link=link)
    )
    assert f"Not used: customers, because --link {link}" in output
    assert "--sheet has no effect" in output
    assert "--encoding has no effect" in output


def test_suppressed_counts_do_not_turn_a_quantity_into_classes(tmp_path: Path) -> None:
    """Statistical offices write <5 for small numbers."""
    counts = [str(n % 40) if n % 40 >= 5 else "<5" for n in range(600)]
    with pytest.raises(BadInput, match="mixes numbers with values such as '<5'"):
        run_init(tmp_path, orders=make_orders().assign(returned=counts))


def test_a_survey_is_split_by_row(tmp_path: Path) -> None:
    """A split by its answers would test only on combinations that training never had."""
    answers = np.random.default_rng(0).choice(["a", "b"], (600, 3))
    output = run_init(tmp_path, survey=pd.DataFrame(answers, columns=["sex", "plan", "returned"]))
    assert "Requests supply sex, plan." in output
    assert 'by="row_number"' in (tmp_path / "p/models/returned/model.py").read_text()
    prepared = runpy.run_path(str(tmp_path / "p/prepare.py"))["prepare"](tmp_path / "p/raw")
    assert prepared["survey"].to_pandas().equals(pd.read_parquet(tmp_path / "p/data"))


def test_a_file_with_another_decimal_sign_stops_init(tmp_path: Path) -> None:
    """The column would otherwise become text, and be left out."""
    make_orders()[:300].to_csv(tmp_path / "orders_1.csv", index=False)
    make_orders()[300:].to_csv(tmp_path / "orders_2.csv", index=False, sep=";", decimal=",")
    with pytest.raises(BadInput, match=r"amount mixes decimal separators: '\d+,\d+' in orders_2"):
        run_init(tmp_path)
