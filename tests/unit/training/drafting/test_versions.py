"""Drafted projects read versions, times in UTC and later files as their authors mean them."""

import runpy
import subprocess
import sys

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.doubts import make_orders, run_init
from tests.support.training.drafting.versions import joined, versions
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features import days
from tondo.features.reading.format import Format
from tondo.training.drafting.read.stage import read_tables


def test_a_blank_replaces_the_value_of_an_expired_version(tmp_path):
    """As in a merge_asof."""
    contracts = pd.concat([versions("2019", "2020-06"), versions("2020-06", "2099", seed=1)])
    orders = make_orders()
    run_init(tmp_path, orders=orders, contracts=contracts)
    contracts["ordered_at"] = contracts.valid_from.astype(orders.ordered_at.dtype)
    expected = pd.merge_asof(orders, contracts, on="ordered_at", by="customer_id").discount
    actual = joined(tmp_path, orders, "ordered_at").customer_facts__discount
    np.testing.assert_array_equal(actual, expected)


def test_a_column_in_utc_is_converted_to_local_time(tmp_path):
    """Its values are not taken for local times."""
    orders = make_orders().rename(columns={"ordered_at": "ordered_at_utc"})
    orders.to_csv(file := tmp_path / "orders.csv", index=False)
    create_from_tables(tmp_path / "p", "p", [file], "returned", format=Format(times="Asia/Tokyo"))
    assert 'times="UTC"' in (tmp_path / "p/definitions.py").read_text()
    hours = joined(tmp_path, orders, "ordered_at_utc").this_returned__hour
    np.testing.assert_array_equal(hours, (orders.ordered_at_utc.dt.hour + 9) % 24)


@pytest.mark.thorough
def test_the_script_stops_at_a_file_that_it_would_not_read(tmp_path):
    """Its hint works, and its errors have no traceback."""

    def prepare():
        command = [sys.executable, tmp_path / "p/prepare.py"]
        return subprocess.run(command, capture_output=True, text=True, check=False).stderr

    lines = pd.DataFrame({"order_id": [*range(600)] * 2, "price": np.linspace(1, 9, 1_200)})
    run_init(tmp_path, orders=make_orders().assign(order_id=range(600)), lines=lines)
    lines[-50:].assign(order_id=range(600, 650)).to_csv(
        later := tmp_path / "p/raw/lines_2021-01.csv", index=False
    )
    assert f"Move it into the folder {later.parent / 'lines'}." in prepare()
    (later.parent / "lines").mkdir()
    later = later.rename(later.parent / "lines" / later.name)
    assert not prepare()
    assert pd.read_parquet(tmp_path / "p/data/lines_summary.parquet")["count"].sum() == 1_250
    later.write_text("order_id\n1\n")
    assert prepare().startswith("Error: ")


def test_a_stored_time_zone_is_used_for_calendar_features(tmp_path):
    """Parquet has it in the type of the column."""
    orders = make_orders()
    orders["ordered_at"] = orders.ordered_at.dt.tz_localize("Asia/Tokyo")
    assert "features use Asia/Tokyo" in run_init(tmp_path, orders=orders)
    hours = joined(tmp_path, orders, "ordered_at").this_returned__hour
    np.testing.assert_array_equal(hours, orders.ordered_at.dt.hour)


def test_a_sum_of_blanks_is_null(tmp_path):
    """As in SQL, both from init and from its script."""
    prices = np.where(np.arange(1_200) % 3, np.linspace(1, 9, 1_200), np.nan)
    lines = pd.DataFrame({"order_id": [*range(600)] * 2, "price": prices})
    run_init(tmp_path, orders=make_orders().assign(order_id=range(600)), lines=lines)
    again = runpy.run_path(tmp_path / "p/prepare.py")["prepare"](tmp_path / "p/raw")
    expected = lines.groupby("order_id").price.sum(min_count=1)
    for table in (
        pd.read_parquet(tmp_path / "p/data/lines_summary.parquet"),
        again["lines_summary"],
    ):
        np.testing.assert_allclose(table["price_sum"], expected)


def test_a_forecast_says_that_a_kept_table_is_still_history(tmp_path):
    """Users expect to get the promotion of the day itself."""
    keys = [pd.date_range("2020", periods=200), [11, 12, 13]]
    rows = pd.MultiIndex.from_product(keys, names=["date", "store_id"]).to_frame(index=False)
    random = np.random.default_rng(0)
    for table, column in (("sales", "units"), ("promos", "discount")):
        rows.assign(**{column: random.random(600)}).to_csv(tmp_path / f"{table}.csv", index=False)
    options = {"format": Format(), "ahead": days(7), "keep": "promos"}
    lines = create_from_tables(tmp_path / "p", "p", sorted(tmp_path.iterdir()), "units", **options)
    assert "Rows of promos count only until the forecast is made" in "\n".join(lines)


@pytest.mark.parametrize("dates", ["%Y-%m-%d", "%Y%m%d"])
def test_a_repeated_id_is_not_the_id_of_another_table(tmp_path, dates):
    """Versions repeat it, however their dates are written."""
    products = pd.concat([versions("2019", "2020-06"), versions("2020-06", "2099", seed=1)])
    products = products.rename(columns={"customer_id": "id"})
    for name in ("valid_from", "valid_to"):
        products[name] = products[name].dt.strftime(dates)
    customers = pd.DataFrame({"id": range(1, 60), "age": np.arange(59) % 7 * 9})
    orders = make_orders().assign(product_id=np.arange(600) % 59 + 1)
    output = run_init(tmp_path, orders=orders, customers=customers, products=products)
    assert "of each product_id from products, as of valid_from" in output
    assert "customer_id=products.id" not in output


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("form", "forever"),
    [
        *(("%Y%m%d", end) for end in ("99991231", "47121231", "99999999", "00000000", "0", "-1")),
        ("%Y%m%d%H%M%S", "99991231235959"),
        ("%s", "253402300799"),
    ],
)
def test_an_open_end_written_as_a_number_is_not_a_feature(tmp_path, form, forever):
    """The rows are versions, as with ISO dates."""
    contracts = pd.concat([versions("2019", "2020-06"), versions("2020-06", None, seed=1)])
    orders = make_orders()
    timed = contracts.assign(ordered_at=contracts.valid_from.astype(orders.ordered_at.dtype))
    for name in ("valid_from", "valid_to"):
        contracts[name] = contracts[name].dt.strftime(form).fillna(forever)
    orders.to_csv(tmp_path / "orders.csv", index=False)
    contracts.to_csv(tmp_path / "contracts.csv", index=False)
    assert "Left out: contracts.valid_to" in run_init(tmp_path)
    expected = pd.merge_asof(orders, timed, on="ordered_at", by="customer_id").discount
    actual = joined(tmp_path, orders, "ordered_at").customer_facts__discount
    np.testing.assert_array_equal(actual, expected)


def test_versions_without_a_start_are_not_events(tmp_path):
    """Each would count from the moment at which it ceased to hold."""
    contracts = pd.concat([versions("2019", end) for end in ("2020-03", "2020-06")])
    output = run_init(
        tmp_path, orders=make_orders(), contracts=contracts.drop(columns="valid_from")
    )
    assert "Not used: contracts, because it has an end time (valid_to) but no start" in output


@pytest.mark.sampled
@pytest.mark.parametrize("values", [[0, 1], [False, True], ["no", "yes"], [*"abc"], [1, 2, 3]])
def test_a_forecast_reads_the_past_of_any_kind_of_label(tmp_path, values):
    """The last value is that of the day before."""
    dates = pd.date_range("2020", periods=100)
    rows = pd.DataFrame({"item_id": np.repeat(range(5), 100), "date": np.tile(dates, 5)})
    rows["returned"] = np.random.default_rng(0).choice(values, 500)
    rows.to_parquet(file := tmp_path / "stock.parquet")
    create_from_tables(tmp_path / "p", "p", [file], "returned", format=Format(), ahead=days(1))
    actual = joined(
        tmp_path, rows.assign(forecast_time=rows.date), "date"
    ).item_stock__returned_last
    assert actual.dropna().to_dict() == rows.groupby("item_id").returned.shift(1).dropna().to_dict()


@pytest.mark.parametrize("form", ["%d-%b-%y %I.%M.%S.%f %p", "%Y年%m月%d日 %H:%M:%S"])
def test_times_as_oracle_and_japanese_programs_write_them(tmp_path, form):
    """They are the same instants."""
    orders = make_orders()
    orders.to_csv(tmp_path / "orders.csv", index=False, date_format=form)
    (table,) = read_tables([tmp_path], Format())
    expected = orders.ordered_at.dt.tz_localize("UTC").to_list()
    assert table.columns["ordered_at"].values.to_pylist() == expected


def test_the_end_of_a_date_range_is_not_a_time_of_day(tmp_path):
    """03.02.25 has the same form as a time with dots."""
    ranges = [f"{day}.01.25 - 03.02.25" for day in range(13, 29)]
    pd.DataFrame({"stay": ranges, "guests": 2}).to_csv(tmp_path / "stays.csv", index=False)
    (table,) = read_tables([tmp_path], Format(dates="day-first"))
    assert table.columns["stay"].values.to_pylist() == ranges


def test_amounts_with_many_zeros_are_not_times_with_gaps(tmp_path):
    """The other values are in the range of a spreadsheet's dates."""
    salaries = [0, 0, 0, *range(38_000, 50_000, 1_000)]
    pd.DataFrame({"salary": salaries}).to_csv(tmp_path / "people.csv", index=False)
    (table,) = read_tables([tmp_path], Format())
    assert (table.columns["salary"].values.to_pylist(), table.unread_times) == (salaries, [])
