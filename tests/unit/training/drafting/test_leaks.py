"""``init --data`` keeps the future out of a project, unless the user accepts it."""

from __future__ import annotations

import re
import shlex
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.conftest import Tondo
from tests.support.training.drafting.structure import (
    ROWS,
    Draft,
    Drafter,
    Tables,
    days,
    draft,
    loans,
    random,
    write,
)
from tondo.features.reading.format import Format
from tondo.training.drafting.read.stage import read_tables

__all__ = ["draft", "random"]
Random = np.random.Generator


def shop(random: Random, count: int, rate: float) -> tuple[Tables, list[str], list[str]]:
    """Orders and customers, with the names of the honest columns and of the totals."""
    activity, wealth, risk = random.gamma(3, 1 / 3, count), *random.normal(size=(2, count))
    who = np.repeat(np.arange(count), random.poisson(rate * activity))
    orders = pd.DataFrame({
        "customer_id": who,
        "at": days(random.uniform(0, 300, len(who))),
        "amount": np.exp(3 + 0.5 * wealth[who] + 0.5 * random.normal(size=len(who))).round(2),
        "y": risk[who] + 1.5 * random.normal(size=len(who)) > 0.7,
    }).sort_values("at")  # fmt: skip
    caller = np.repeat(np.arange(count), random.poisson(3 * activity))
    calls = pd.DataFrame({"customer_id": caller, "at": days(random.uniform(0, 300, len(caller)))})
    groups = orders.groupby("customer_id")
    honest = {
        "signup_date": days(-100 * activity - 1),
        "segment": np.where(activity > 1, "business", "private"),
        "credit_limit": np.exp(6 + 0.5 * wealth).round(),
        "activity": activity.round(3),
        "risk": risk.round(2),
        "last_year": random.poisson(rate * activity),
    }
    totals = {
        "a": groups.size(),
        "b": groups.amount.sum().round(2),
        "c": groups.amount.mean().round(2),
        "d": groups.y.sum(),
        "e": groups["at"].max(),
        "f": (orders["at"].max() - groups["at"].max()).dt.days,
        "g": groups.amount.max(),
        "h": calls.groupby("customer_id").size(),
    }
    if count > 500:  # totals that are not exact need more evidence
        totals["i"] = np.log1p(groups.size())
        totals["j"] = groups.size() + pd.Series(random.poisson(rate * activity / 2))
    customers = pd.DataFrame({"customer_id": np.arange(count), **honest}).assign(**totals)
    tables = {"orders": orders, "customers": customers.dropna(subset="a"), "calls": calls}
    return {name: dict(table.items()) for name, table in tables.items()}, [*honest], [*totals]


@pytest.mark.thorough
@pytest.mark.parametrize(("count", "rate"), [(60, 20), (300, 4), (900, 6), (3_000, 2)])
def test_lifetime_totals_are_left_out_and_honest_columns_stay(
    draft: Drafter, random: Random, count: int, rate: float
) -> None:
    """Whatever their names, and although the honest ones predict the same totals well."""
    tables, honest, totals = shop(random, count, rate)
    project = draft(tables)
    assert [name for name in (*honest, *totals) if project.reads(name)] == honest, project.said


@pytest.mark.thorough
def test_totals_in_the_main_table_are_left_out_unless_kept(draft: Drafter, random: Random) -> None:
    """Whether an export has joined them to each order, or the rows are the customers."""
    tables = {name: pd.DataFrame(table) for name, table in shop(random, 300, 4)[0].items()}
    customers = tables["customers"][["customer_id", "activity", "a"]]
    joined = {"orders": dict(tables["orders"].merge(customers).items())}
    assert [draft(joined).reads(name) for name in ("activity", "a")] == [True, False]
    assert draft(joined, keep="a").reads("a")
    count = len(customers)
    reviews = customers.assign(at=days(random.uniform(100, 200, count)), y=np.arange(count) % 2)
    orders = tables["orders"].drop(columns="y")
    project = draft({"customers": dict(reviews.items()), "orders": dict(orders.items())})
    assert [project.reads(name) for name in ("activity", "a")] == [True, False]


def test_totals_of_what_is_already_known_stay(draft: Drafter, random: Random) -> None:
    """The size of an order whose lines are predicted, and the rate of regular deliveries."""
    sizes = random.integers(1, 8, 300)
    order = np.repeat(np.arange(300), sizes)
    lines = {"order_id": order, "at": days(order), "y": random.random(len(order)) < 0.4}
    assert draft({"lines": lines, "orders": {"order_id": range(300), "n": sizes}}).reads("n")
    at = days(np.concatenate([np.arange(4 * size) * 75 / size for size in sizes]))
    boxes = {"plan_id": np.repeat(order, 4), "at": at, "y": random.random(len(at)) < 0.4}
    assert draft({"boxes": boxes, "plans": {"plan_id": range(300), "n": sizes}}).reads("n")


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("form", "first"),
    [
        ("%b-%y", "2023"),
        ("%Y%m", "2023"),
        ("%y%m%d", "1995"),
        ("%d%m%y", "1995"),
        ("%m%d%Y", "2023"),
    ],
)
@pytest.mark.parametrize("suffix", ["csv", "parquet"])
def test_times_with_one_reading_are_read(
    tmp_path: Path, form: str, first: str, suffix: str
) -> None:
    """Also as numbers, which lack their leading zeros."""
    step = "D" if "%d" in form else "MS"
    times = pd.date_range(first, periods=400 if step == "D" else 20, freq=step, tz="UTC")
    texts = times.strftime(form)
    frame, path = pd.DataFrame({"date": texts, "y": 1}), tmp_path / f"a.{suffix}"
    if suffix == "parquet":
        frame.assign(date=texts if "b" in form else texts.astype(int)).to_parquet(path)
    else:
        frame.to_csv(path, index=False)
    assert read_tables([path], Format())[0].columns["date"].values.to_pylist() == list(times)


DOUBTFUL = {
    "date": [110_203, 120_304, 101_112, 100_507],
    "period": ["Nov-24", "Nov-25"],
    "start": [45_100, 45_200, 45_300, 45_400],
    "day": ["2025-13-45", "2025-14-45", "2025-15-45"],
}


@pytest.mark.thorough
@pytest.mark.parametrize("name", DOUBTFUL)
@pytest.mark.parametrize("table", ["loans", "fees"])
def test_a_doubtful_time_stops_init_and_each_hint_works(
    tondo: Tondo, tmp_path: Path, random: Random, name: str, table: str
) -> None:
    """In the table to learn from, and in one whose rows would otherwise all count."""
    main = loans(random, reader_id=random.integers(0, 50, ROWS))
    tables = {"loans": main, "fees": {"reader_id": main["reader_id"], "fee": random.random(ROWS)}}
    tables[table].pop("lent_at", None)
    tables[table][name] = random.choice(DOUBTFUL[name], ROWS)
    options = ("--data", *write(tmp_path, tables), "--predict", "y")
    refusal = tondo("init", tmp_path / "p", *options).err
    hints = re.findall(r"--(?:time|dates) [\w.=-]*\w", refusal)
    assert hints[-1] == ("--time none" if table == "loans" else "--time fees=none")
    assert not (tmp_path / "p").exists()
    assert len(hints) > 1 or name == "day"
    for number, hint in enumerate(hints):
        assert tondo("init", tmp_path / f"p{number}", *options, *shlex.split(hint)).code == 0
        has_time = f'event_time="{name}' in Draft(tmp_path / f"p{number}").definitions
        assert has_time != hint.endswith("none")


@pytest.mark.sampled
@pytest.mark.parametrize(("period", "unit"), [("day", "D"), ("week", "W"), ("month", "M")])
def test_totals_of_a_period_count_when_it_has_ended(
    draft: Drafter, random: Random, period: str, unit: str
) -> None:
    """Even if nothing shows that they are related to the outcome."""
    main = loans(random, branch_id=random.integers(0, 30, ROWS))
    periods = main["lent_at"].tz_localize(None).to_period(unit)
    totals = pd.DataFrame({"branch_id": main["branch_id"], "day": periods.start_time})
    tables = {"loans": main, "totals": {**totals.drop_duplicates()}}
    tables["totals"]["fines"] = random.random(len(tables["totals"]["day"]))
    project = draft(tables)
    assert 'event_time="day_end"' in project.definitions
    assert f"only after its {period} has ended" in project.said
    stored = pd.read_parquet(project.folder / "data/totals.parquet")
    starts, ends = (stored[name].dt.tz_localize(None) for name in ("day", "day_end"))
    assert list(ends) == list((starts.dt.to_period(unit) + 1).dt.start_time)
    assert 'event_time="day"' in draft(tables, keep="totals").definitions


def test_lines_with_only_the_date_of_their_order_are_known(draft: Drafter, random: Random) -> None:
    """Every order has some, so they are parts of it."""
    main = loans(random, loan_id=np.arange(ROWS))
    lines = {"loan_id": np.arange(ROWS).repeat(2), "day": main["lent_at"].repeat(2).date}
    assert draft({"loans": main, "lines": {**lines, "fee": random.random(2 * ROWS)}}).reads(
        "fee_sum"
    )


@pytest.mark.sampled
@pytest.mark.parametrize("is_after", [True, False])
@pytest.mark.parametrize("kind", ["both teams", "home team", "no date"])
def test_standings_after_the_match_are_not_read(
    draft: Drafter, random: Random, kind: str, *, is_after: bool
) -> None:
    """Those before the match have the same date, and are read."""
    teams = np.array([random.choice(20, 2, replace=False) for _ in range(ROWS)])
    won = random.normal(size=ROWS) + (teams[:, 0] - teams[:, 1]) / 15 > 0
    dates = days(np.arange(ROWS) - ROWS).date
    matches = {"match_id": range(ROWS), "date": dates, "home_id": teams[:, 0], "y": won}
    rows = pd.DataFrame({"match_id": np.arange(ROWS).repeat(2), "club_id": teams.ravel()})
    gains = pd.Series(3 * np.column_stack([won, ~won]).ravel())
    rows["points"] = gains.groupby(rows.club_id).cumsum() - (0 if is_after else gains)
    rows = rows if kind == "no date" else rows.assign(date=dates.repeat(2))
    tables = {"matches": matches, "standings": {**(rows if kind == "both teams" else rows[::2])}}
    project = draft(tables)
    assert ('f.col("points' in project.definitions) != is_after, project.said
    if is_after:
        (kept,) = re.findall(r"add --keep (standings[.\w]*\w|standings)", project.said)
        assert 'f.col("points' in draft(tables, keep=kept).definitions


@pytest.mark.sampled
@pytest.mark.parametrize("ids", [np.arange(ROWS), np.arange(1, ROWS + 1)])
def test_equally_long_tables_are_not_one_table(draft: Drafter, random: Random, ids: Any) -> None:
    """Unless the user says so, or one is a file of labels."""
    rooms = {"id": ids, "seats": random.random(ROWS)}
    tables = {"loans": loans(random, id=ids), "rooms": rooms}
    (link,) = re.findall(r"Not used: rooms, .* add --link (\S+)\.", draft(tables).said)
    assert draft(tables, link=link).reads("seats")
    assert draft(tables, ask=lambda *_: "yes").reads("seats")

    assert draft({"loans": {"id": ids, "y": tables["loans"]["y"]}, "rooms": rooms}).reads("seats")
