"""``init --data`` with files that differ, times of day, odd labels and parallel links."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.prepare_script import check_prepare_script
from tests.support.training.drafting.structure import (
    ROWS,
    Drafter,
    days,
    draft,
    loans,
    random,
    write,
)
from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.durations import DAY
from tondo.features.reading.format import Format
from tondo.training.drafting.read.stage import read_tables
from tondo.training.drafting.tables import Table

__all__ = ["draft", "random"]
Random = np.random.Generator


def month(random: Random, number: int, days: int = 28) -> dict[str, Any]:
    """Sales during the opening hours of a month's first days."""
    minutes = random.integers(0, days, 150) * 1440 + random.integers(540, 1020, 150)
    times = pd.Timestamp(2025, number, 1) + pd.to_timedelta(np.sort(minutes), "min")
    return {"sold_at": times, "price": random.lognormal(3, 0.5, 150).round(2)}


def read(folder: Path, files: dict[str, dict[str, Any]], **options: Any) -> Table:
    """Writes files and reads them as one table."""
    (table,) = read_tables(write(folder, files), Format(**options))
    return table


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("column", "change", "note"),
    [
        ("price", lambda prices: prices * 100, "price is typically"),
        ("price", lambda prices: prices / 1000, "price is typically"),
        ("sold_at", lambda times: times + pd.Timedelta(hours=6), "6 hours later"),
    ],
)
def test_a_file_with_another_unit_or_zone_is_named(
    tmp_path: Path, random: Random, column: str, change: Callable[[Any], Any], note: str
) -> None:
    """Files that agree get no warning."""
    files = {f"s_{number}": month(random, number) for number in range(1, 5)}
    assert {finding.code for finding in read(tmp_path, files).findings} == {"inferred"}
    files["s_3"][column] = change(files["s_3"][column])
    (warning,) = [each for each in read(tmp_path, files).findings if each.code == "files-differ"]
    assert note in str(warning)
    assert "s_3.csv" in str(warning)


def test_the_encoding_of_one_file_does_not_garble_another(tmp_path: Path) -> None:
    """Otherwise one city would become two."""
    for number, encoding in enumerate(["cp1252", "utf-8"]):
        (tmp_path / f"s_{number}.csv").write_text("city,n\nKöln,1\nUlm,2\n", encoding)
    with pytest.raises(BadInput, match=r"s_1\.csv.*UTF-8"):
        read_tables(sorted(tmp_path.glob("s_*")), Format(encoding="cp1252"))


@pytest.mark.sampled
@pytest.mark.parametrize("form", ["%H:%M:%S", "%I:%M:%S %p"])
@pytest.mark.parametrize("option", ["", "Time,Date"])
def test_a_date_and_a_time_of_day_give_back_the_time(
    tmp_path: Path, random: Random, form: str, option: str
) -> None:
    """Also across a change to summer time, and again by prepare.py."""
    rows = loans(random)
    times = rows.pop("lent_at").tz_convert("Europe/Berlin")
    rows |= {"Date": times.strftime("%Y-%m-%d"), "Time": times.strftime(form)}
    files, folder = write(tmp_path, {"loans": rows}), tmp_path / "p"
    create_from_tables(folder, "p", files, "y", format=Format(times="Europe/Berlin"), time=option)
    assert list(pd.read_parquet(folder / "data/loans.parquet")["date"]) == list(times)
    assert check_prepare_script(folder) == {"loans"}


def test_a_time_of_day_with_another_name_is_offered(draft: Drafter, random: Random) -> None:
    """It may be a duration, or belong to another event."""
    rows = loans(random)
    times = rows.pop("lent_at")
    tables = {"loans": rows | {"lent_on": times.date, "opening": times.strftime("%H:%M")}}
    assert "add --time lent_on,opening." in draft(tables).said
    assert ".hour()" in draft(tables, time="lent_on,opening").definitions
    with pytest.raises(BadInput, match="time of day in only 0 of"):
        draft(tables, time="lent_on,pages")


def test_a_blank_label_means_no_if_the_user_says_so(draft: Drafter, random: Random) -> None:
    """By an option or an answer."""
    truth = random.random(ROWS) < 0.3
    tables = {"loans": loans(random, y=np.where(truth, "x", ""))}
    with pytest.raises(BadInput, match=f"'x' in {truth.sum()} rows") as error:
        draft(tables)
    assert "--blank-is-no" in error.value.hint
    for options in ({"blank_is_no": True}, {"ask": lambda *_: "yes"}):
        folder = draft(tables, **options).folder
        assert list(pd.read_parquet(folder / "data/loans.parquet")["y"]) == list(truth)
        assert check_prepare_script(folder) == {"loans"}
    with pytest.raises(BadInput, match="requires a label with one distinct value"):
        draft({"loans": loans(random)}, blank_is_no=True)


@pytest.mark.sampled
@pytest.mark.parametrize(("codes", "other"), [([200, 404, 500], "classes"), ([1, 2, 3], "value")])
def test_a_few_numbers_may_be_classes_or_a_quantity(
    draft: Drafter, random: Random, codes: list[int], other: str
) -> None:
    """The note names the option for the other reading."""
    tables = {"loans": loans(random, y=random.choice(codes, ROWS))}
    assert f"add --answer {other}." in draft(tables).said
    model = draft(tables, answer=other).folder / "models/y/model.py"
    assert f'answer="{other}"' in model.read_text()
    with pytest.raises(BadInput, match="is not valid for column y"):
        draft(tables, answer="probability")


@pytest.mark.sampled
@pytest.mark.parametrize("dtype", [int, float])
def test_an_id_is_not_predicted_as_a_quantity(draft: Drafter, random: Random, dtype: type) -> None:
    """A few ids are classes, and many are refused. Counts with similar names stay quantities."""

    def model(name: str, count: int, **options: Any) -> str:
        ids = random.choice(random.integers(10**11, size=count), ROWS).astype(dtype)
        tables = {"loans": loans(random, **{name: ids})}
        folder = draft(tables, predict=name, **options).folder
        return (folder / f"models/{name}/model.py").read_text()

    assert 'answer="classes"' in model("item_id", 12)
    for options in ({}, {"answer": "classes"}, {"horizon": 28 * DAY}):
        with pytest.raises(BadInput) as error:
            model("item_id", 300, **options)
        assert "guides/recommendations.md" in error.value.hint
    assert 'answer="value"' in model("item_id", 300, answer="value")
    for name in ("sales_num", "amount_paid"):
        assert 'answer="value"' in model(name, 300)


@pytest.mark.sampled
@pytest.mark.parametrize("sentinel", [-9999, -99, 999, 9999.9])
def test_sentinels_are_counted(draft: Drafter, random: Random, sentinel: float) -> None:
    """In the label and in inputs, but not where they are among the ordinary values."""
    is_missing = random.random(ROWS) < 0.03
    columns = {n: np.where(is_missing, sentinel, random.uniform(1, 300, ROWS)) for n in "xy"}
    price = np.where(is_missing, sentinel, random.uniform(-12_000, 12_000, ROWS))
    said = draft({"loans": loans(random, price=price, **columns)}).said
    assert re.findall(rf"loans\.(\w+) is {sentinel} in {is_missing.sum()} rows", said) == [*"yx"]


def test_a_second_column_with_the_same_keys_is_linked(draft: Drafter, random: Random) -> None:
    """Three origins are enough, even if they also link to another table."""
    codes = [f"{a}{b}X" for a in "ABCDEFGH" for b in "KLMNOPQR"]
    flights = loans(random, origin=random.choice(codes[:3], ROWS), dest=random.choice(codes, ROWS))
    times = days(np.arange(240).repeat(3) + 0.25)
    tables = {
        "flights": flights,
        "airports": {"faa": codes, "altitude": random.random(64)},
        "weather": {"origin": codes[:3] * 240, "at": times, "wind": random.random(720)},
    }
    said = draft(tables).said
    for line in ("each origin from airports", "each dest from airports", "history of weather"):
        assert line in said


def test_reasons_for_leaving_out_a_column_have_its_numbers(draft: Drafter, random: Random) -> None:
    """Many values are not unique ones, and a column with blanks is not constant."""
    titles = [f"job {number}" for number in random.integers(0, 700, ROWS)]
    marks = np.where(random.random(ROWS) < 0.3, "x", "")
    tables = {"loans": loans(random, title=titles, gift=marks)}
    said = draft(tables).said
    assert f"title, because it has too many distinct values: {len(set(titles))} in {ROWS}" in said
    assert f"gift, because it is constant in {(marks == 'x').sum()} rows" in said
    assert draft(tables, keep="gift").reads("gift")
