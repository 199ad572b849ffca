"""``init`` says where data may mean something else, and its hints work."""

from __future__ import annotations

import runpy
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.doubts import make_orders, run_init
from tondo.app.errors import BadInput
from tondo.app.starter.service.draft.project import draft_project
from tondo.features.reading.format import Format


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["zone", "business", "fortnight", "stray", "month", "day"])
def test_periods_longer_than_the_delay_are_named(tmp_path: Path, kind: str) -> None:
    """Plain days and months are delayed in full, and need no warning."""
    orders = make_orders()
    months = orders.ordered_at.dt.to_period("M").dt.start_time
    stamps = {
        "zone": months.dt.tz_localize("Asia/Tokyo"),
        "business": months.map(pd.offsets.BDay().rollforward),
        "fortnight": orders.ordered_at.dt.floor("14D"),
        "stray": months.mask(months.index == 7, pd.Timestamp("2020-01-02")),
        "month": months,
        "day": orders.ordered_at.dt.floor("D"),
    }[kind]
    stats = orders.assign(period=stamps).groupby(["customer_id", "period"]).amount.sum()
    output = run_init(tmp_path, orders=orders, stats=stats.rename("spent").reset_index())
    assert ("Check: stats has rows about every" in output) == (kind not in ("month", "day"))


def test_versions_that_are_one_number_are_named(tmp_path: Path) -> None:
    """The suggested spelling is read without a warning."""
    orders = make_orders().assign(app=["3.1", "3.10", "3.9"] * 200)
    assert "like v3_10," in run_init(tmp_path / "before", orders=orders)
    orders["app"] = ["v3_1", "v3_10", "v3_9"] * 200
    assert "Check: app" not in run_init(tmp_path / "after", orders=orders)


def test_a_file_name_that_no_source_can_have_is_refused(tmp_path: Path) -> None:
    """Nothing is written."""
    with pytest.raises(BadInput, match="only ASCII is allowed"):
        run_init(tmp_path, **{"kjøp 1": make_orders()})
    assert not (tmp_path / "p").exists()


def test_rows_with_an_unread_id_are_kept(tmp_path: Path) -> None:
    """Equal timestamps do not prove that rows are duplicates."""
    orders = pd.concat([make_orders(), make_orders()[::10]])
    orders["order_id"] = [b"\xff%d" % n for n in range(len(orders))]
    assert "init cannot read. All rows are retained. Accidental" in run_init(
        tmp_path, orders=orders
    )


def test_a_class_of_only_the_newest_rows_is_named(tmp_path: Path) -> None:
    """With those cells empty, the outcome is a probability again."""
    orders = make_orders()
    orders.loc[560:, "returned"] = "pending"
    output = run_init(tmp_path / "before", orders=orders)
    assert "'pending' only in 40 of the newest" in output
    assert output.count("Check: returned is") == 1
    orders.loc[560:, "returned"] = None
    assert "The probability that" in run_init(tmp_path / "after", orders=orders)


def _definitions(folder):
    return (folder / "p" / "definitions.py").read_text()


def test_a_category_stays_an_input_when_a_table_describes_it(tmp_path):
    """The table's columns cannot tell web from app."""
    channels = pd.DataFrame({"channel": ["web", "app", "shop"], "online": [1, 1, 0]})
    run_init(
        tmp_path, orders=make_orders().assign(channel=[*channels.channel] * 200), channels=channels
    )
    assert 'f.last(f.col("online"))' in _definitions(tmp_path)
    assert '"channel": f.col("channel")' in _definitions(tmp_path)


def test_dotted_codes_are_text_if_their_name_says_so(tmp_path):
    """Under another name, they get a warning."""
    codes = ["250.0", "250.00", "401.9"] * 200
    output = run_init(tmp_path, orders=make_orders().assign(icd9_code=codes, finding=codes))
    assert '"icd9_code": str' in _definitions(tmp_path)
    assert "Check: finding has '250.0' and '250.00'" in output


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
    output = draft_project(tmp_path / "p", "p", [parts.parent], "returned", format=Format())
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


def test_day_numbers_of_another_calendar_are_pointed_out(tmp_path):
    """They stay numbers, and the split has no time."""
    orders = make_orders()
    orders["ordered_at"] = pd.DatetimeIndex(orders.ordered_at).to_julian_date()
    output = run_init(tmp_path, orders=orders)
    assert "cannot be read as timestamps" in output
    assert "may not apply to future data" in output


def test_a_label_of_zero_and_minus_one_is_questioned(tmp_path):
    """Access writes true as -1, but elsewhere it means failure."""
    orders = make_orders()
    orders["returned"] = (orders.returned == "yes") * -1
    assert "change == 0 to == -1" in run_init(tmp_path, orders=orders)
    assert "== 0" in (tmp_path / "p/models/returned/model.py").read_text()


def test_a_list_with_many_repeated_ids_is_not_added_up(tmp_path):
    """The sum of two ages means nothing."""
    customers = pd.DataFrame({"id": [*range(1, 60), *range(1, 20)], "age": [30, 41, 52] * 26})
    assert "19 rows have a duplicate key" in run_init(
        tmp_path, orders=make_orders(), customers=customers
    )


def test_a_random_split_prefers_columns_without_gaps(tmp_path):
    """Rows that lack a column of the split would not be learned."""
    orders = make_orders()[["amount", "returned"]].assign(
        weight=np.random.default_rng(2).random(600)
    )
    orders.loc[:2, "weight"] = None
    assert "Excluded from training" not in run_init(tmp_path, orders=orders)


@pytest.mark.parametrize("table", ["orders", "export"])
def test_corrected_rows_are_reported_and_keep_the_time_split(tmp_path, table):
    """They have the time of the rows that they correct."""
    orders = make_orders().assign(order_id=range(1_000, 1_600))
    output = run_init(tmp_path, **{table: pd.concat([orders, orders[::20].assign(amount=1.5)])})
    assert "30 of 630 rows have the same order_id and ordered_at as another row" in output
    assert "TimeSplit" in (tmp_path / "p/models/returned/model.py").read_text()


def test_a_total_is_found_by_its_sum(tmp_path):
    """Whatever it is called."""
    orders = make_orders().assign(area=["Asia", "Europe", "Africa", "World"] * 150)
    assert "'World'" not in run_init(tmp_path / "before", orders=orders)
    orders.loc[3::4, "amount"] = orders.amount.to_numpy().reshape(-1, 4)[:, :3].sum(axis=1)
    assert "area is 'World' in 150 of its rows" in run_init(tmp_path / "after", orders=orders)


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


def test_ids_with_dots_or_letters_stay_text(tmp_path: Path) -> None:
    """As numbers, 1.1 and 1.10 would be one customer, and V57 would be lost."""
    orders = make_orders().assign(illness=["V57", *(100 + n % 40 for n in range(599))])
    orders["customer_id"] = [f"{n // 20 + 1}.{n % 20}" for n in orders.customer_id]
    orders.to_csv(file := tmp_path / "orders.csv", index=False)
    draft_project(tmp_path / "p", "p", [file], "returned", format=Format(), ids="illness")
    text = (tmp_path / "p/definitions.py").read_text()
    assert '"customer_id": str' in text
    assert '"illness": str' in text


@pytest.mark.sampled
@pytest.mark.parametrize("form", ["6:{}", "00:06:{}", "0 days 00:06:{}", "PT6M{}S", "a|{}"])
def test_texts_with_an_order_or_parts_are_named(tmp_path: Path, form: str) -> None:
    """The model cannot tell that 6:28 is close to 6:29."""
    orders = make_orders().assign(talk=[form.format(10 + n % 40) for n in range(600)])
    output = run_init(tmp_path, orders=orders)
    assert f"40 values such as {form.format(10)!r}" in output
    assert ("store them as seconds" in output) == ("|" not in form)


@pytest.mark.parametrize(
    ("name", "last", "text"),
    [
        ("period", 4, "read as calendar months"),
        ("year_week", 12, "read as calendar months"),
        ("period", 12, "read as timestamps from 2019-01-01 to 2020-12-01"),
    ],
)
def test_the_reading_of_periods_is_shown(tmp_path: Path, name: str, last: int, text: str) -> None:
    """2019-03 may be a quarter or a week."""
    periods = [f"{year}-{n + 1:02}" for year in (2019, 2020) for n in range(last)]
    orders = make_orders().drop(columns="ordered_at").assign(**{name: np.resize(periods, 600)})
    assert text in run_init(tmp_path, orders=orders)


@pytest.mark.parametrize("clock", ["%H:%M", "%I:%M %p", "%I:%M", "%H:%m"])
def test_a_wrong_clock_format_is_named(tmp_path: Path, clock: str) -> None:
    """Such exports lose the afternoon, or the minutes."""
    orders = make_orders()
    orders["ordered_at"] = orders.ordered_at.dt.strftime(f"%Y-%m-%d {clock}")
    output = run_init(tmp_path, orders=orders)
    assert ("only the hours 1 to 12" in output) == (clock == "%I:%M")
    assert ("equals the month" in output) == (clock == "%H:%m")


@pytest.mark.parametrize("length", ["30 seconds", "15 minutes", "2 hours"])
def test_short_periods_are_named(tmp_path: Path, length: str) -> None:
    """Their summaries include the predicted row, just as those of days do."""
    step = pd.Timedelta(length)
    orders = make_orders().assign(ordered_at=pd.date_range("2020", periods=600, freq=step / 6))
    stats = orders.groupby(["customer_id", orders.ordered_at.dt.floor(step).rename("period")])
    output = run_init(
        tmp_path, orders=orders, stats=stats.amount.sum().rename("spent").reset_index()
    )
    assert f"Check: stats has rows about every {length}." in output


@pytest.mark.parametrize("name", ["customers", "customer_data", "customer_addresses"])
def test_a_link_by_the_prefix_of_a_name_is_doubted(tmp_path: Path, name: str) -> None:
    """Addresses are numbered separately from customers."""
    table = pd.DataFrame({"id": range(1, 60), "floor": np.arange(59) % 7})
    output = run_init(tmp_path, orders=make_orders(), **{name: table})
    assert ("may be unrelated and only match" in output) == (name == "customer_addresses")


@pytest.mark.parametrize("form", ["%H%M", "%H%M%S", "%j"])
def test_a_time_of_day_without_colons_is_named(tmp_path: Path, form: str) -> None:
    """Other whole numbers, such as the day of the year, are not."""
    orders = make_orders()
    times = orders.pop("ordered_at").dt
    orders = orders.assign(order_date=times.floor("D"), order_time=times.strftime(form).map(int))
    assert ("if order_time is the time of day" in run_init(tmp_path, orders=orders)) == (
        form != "%j"
    )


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
        draft_project(tmp_path / "p", "p", paths, "returned", format=format, link=link)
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


def test_numbered_weeks_are_named(tmp_path: Path) -> None:
    """They would otherwise be a quantity, and the split random, without a warning."""
    orders = make_orders()
    orders["year_week"] = orders.pop("ordered_at").dt.strftime("%G%V").astype(int)
    assert "year_week has values such as '202001'" in run_init(tmp_path, orders=orders)


def test_a_label_that_compares_two_columns_is_found(tmp_path: Path) -> None:
    """There are too many pairs of rooms for each to repeat."""
    orders = make_orders()
    booked, steps = np.random.default_rng(0).integers(1, 26, (2, 600))
    assigned = (booked + steps * (orders.returned == "yes")) % 26
    rooms = np.array([f"room {number}" for number in range(26)])
    orders = orders.assign(booked=rooms[booked], assigned=rooms[assigned])
    assert "booked and assigned together determine returned" in run_init(tmp_path, orders=orders)


def test_a_file_with_another_decimal_sign_stops_init(tmp_path: Path) -> None:
    """The column would otherwise become text, and be left out."""
    make_orders()[:300].to_csv(tmp_path / "orders_1.csv", index=False)
    make_orders()[300:].to_csv(tmp_path / "orders_2.csv", index=False, sep=";", decimal=",")
    with pytest.raises(BadInput, match=r"amount mixes decimal separators: '\d+,\d+' in orders_2"):
        run_init(tmp_path)
