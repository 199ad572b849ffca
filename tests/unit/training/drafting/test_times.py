"""``init --data`` finds times in parts, and takes no attribute for the time of a row."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.prepare_script import check_prepare_script
from tests.support.training.drafting.structure import (
    ROWS,
    Draft,
    Drafter,
    days,
    draft,
    loans,
    random,
)
from tondo.app.errors import BadInput
from tondo.features.durations import DAY

__all__ = ["draft", "random"]
Random = np.random.Generator
Spelling = Callable[[Any], dict[str, Any]]
SPELLINGS: dict[str, tuple[str, Spelling]] = {
    "years": ("YS", lambda t: {"Year": t.year}),
    "quarters": ("QS", lambda t: {"year": t.year, "qtr": [f"Q{q}" for q in t.quarter]}),
    "months": ("MS", lambda t: {"MoSold": t.month, "YrSold": t.year}),
    "names": ("MS", lambda t: {"arrival_date_year": t.year, "arrival_date_month": t.month_name()}),
    "abbreviations": ("MS", lambda t: {"year": t.year, "month": t.strftime("%b")}),
    "decimals": ("MS", lambda t: {"time": np.round(t.year + (t.month - 1) / 12, 2)}),
    "fractions": ("5D", lambda t: {"year": t.year + (t.day_of_year - 1) / (365 + t.is_leap_year)}),
    "weeks": ("W-MON", lambda t: {n: t.isocalendar()[n].to_numpy() for n in ("year", "week")}),
    "days": ("11D", lambda t: {"day_of_month": t.day, "month": t.month, "year": t.year}),
    "hours": ("31h", lambda t: {n: getattr(t, n) for n in ("year", "month", "day", "hour")}),
}


def panel(random: Random, frequency: str, periods: int = 40) -> tuple[Any, dict[str, Any]]:
    """The times and the other columns of shuffled rows for six regions, beginning before 1970."""
    times = pd.date_range("1968-12-01", periods=periods, freq=frequency, tz="UTC").repeat(6)
    order = random.permutation(len(times))
    regions = np.tile(list("abcdef"), periods)[order]
    return times[order], {"region": regions, **{n: random.random(len(times)) for n in "xy"}}


def stored_times(project: Draft, table: str = "sales") -> list[Any]:
    """The event times of a prepared table."""
    rows = pd.read_parquet(project.folder / "data" / f"{table}.parquet")
    return list(rows["event_time"].dt.round("s"))


@pytest.mark.sampled
@pytest.mark.parametrize("spelling", SPELLINGS)
def test_parts_give_back_the_times_that_they_were_made_of(
    draft: Drafter, random: Random, spelling: str
) -> None:
    """Found or named, and again by prepare.py."""
    frequency, spell = SPELLINGS[spelling]
    times, columns = panel(random, frequency)
    for option in ("", ",".join(spell(times))):
        project = draft({"sales": columns | spell(times)}, time=option)
        assert stored_times(project) == list(times)
        assert project.split.startswith("RollingSplit")
        assert check_prepare_script(project.folder) == {"sales"}
    assert draft({"sales": columns | spell(times)}, time="none").split.startswith("RandomSplit")


@pytest.mark.parametrize(
    ("frequency", "periods", "days_apart"), [("YS", 12, 366), ("QS", 20, 92), ("MS", 5, 31)]
)
def test_histories_reach_the_previous_period(
    draft: Drafter, random: Random, frequency: str, periods: int, days_apart: int
) -> None:
    """They also do not average the parts of the time."""
    times, columns = panel(random, frequency, periods)
    tables = {"sales": {"year": times.year, "month": times.month} | columns}
    definitions = draft(tables, time="year,month", key="region").definitions
    windows = re.findall(r"over\(f\.days\((\d+)\)\)", definitions)
    assert min(map(int, windows)) > days_apart
    assert 'f.mean(f.col("x"))' in definitions
    assert 'f.mean(f.col("year"))' not in definitions


@pytest.mark.parametrize("periods", [3, 4, 7, 40])
@pytest.mark.parametrize("frequency", ["YS", "MS", "D", "h"])
def test_each_part_of_the_split_gets_a_period_and_follows_new_rows(
    draft: Drafter, random: Random, frequency: str, periods: int
) -> None:
    """Even with only three periods, and whatever the lengths of later months."""
    times = pd.date_range("1960", periods=periods + 14, freq=frequency, tz="UTC")
    rows = {"at": times[:periods].repeat(30), "y": random.normal(size=30 * periods)}
    split = draft({"sales": rows | {"x": random.random(30 * periods)}}).model.split
    micros, sizes = times.as_unit("us").asi8, set()
    for last in range(periods - 1, len(times)):
        bounds = split.at(int(micros[last]) + 1).bounds().values()
        sizes.add(tuple(((micros >= start) & (micros < end)).sum() for start, end in bounds))
    (counts,) = sizes
    assert (sum(counts), min(counts) > 0) == (periods, True)
    assert abs(counts[0] - 0.7 * periods) < 2


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["year", "year_built", "birth_year", "ModelYear"])
def test_a_year_that_may_be_an_attribute_is_not_assumed(
    draft: Drafter, random: Random, name: str
) -> None:
    """A bare year gets a note whose option works, or a question."""
    cars = {name: random.integers(1990, 2020, ROWS), "make": random.choice(list("abc"), ROWS)}
    tables = {"cars": cars | {"km": random.random(ROWS), "y": random.random(ROWS)}}
    project = draft(tables)
    assert project.split.startswith("RandomSplit")
    assert ("add --time year. [uncertain-time]" in project.said) == (name == "year")
    assert draft(tables, time=name).split.startswith("RollingSplit")
    if name == "year":
        assert draft(tables, ask=lambda *_: "yes").split.startswith("RollingSplit")
        with pytest.raises(BadInput, match="--time year"):
            draft(tables, ahead=DAY)


@pytest.mark.parametrize("option", ["yy", "yy,month", "month", "month,x", "year,y", "year,region"])
def test_parts_that_make_no_time_are_refused(draft: Drafter, random: Random, option: str) -> None:
    """The hint never reads them as seconds."""
    times, columns = panel(random, "MS")
    columns |= {"year": times.year, "yy": times.year % 100, "month": times.month}
    with pytest.raises(BadInput) as error:
        draft({"sales": columns}, time=option)
    assert "--times" not in str(error.value)


def test_a_linked_quarter_counts_once_it_has_ended(draft: Drafter, random: Random) -> None:
    """Without its time, all quarters would be added up, including later ones."""
    starts = pd.date_range("2023-01-01", periods=12, freq="QS", tz="UTC").repeat(30)
    fees = {"reader_id": np.tile(np.arange(30), 12), "fee": random.random(360)}
    fees |= {"year": starts.year, "quarter": starts.quarter}
    main = loans(random, reader_id=random.integers(0, 30, ROWS))
    project = draft({"loans": main, "fees": fees})
    ends = pd.read_parquet(project.folder / "data" / "fees.parquet")["event_time_end"]
    assert list(ends) == list(starts + pd.DateOffset(months=3))
    assert check_prepare_script(project.folder) == {"fees"}


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("table", "column"),
    [
        ("readers", "last_late_at"),
        ("readers", "flagged_at"),
        ("profiles", "latest_fine_at"),
    ],
)
def test_the_time_of_the_last_outcome_does_not_decide_what_is_known(
    draft: Drafter, random: Random, table: str, column: str
) -> None:
    """After that time no outcome is true, so a row that appeared then would give it away."""
    main = loans(random, reader_id=random.integers(1000, 1090, ROWS))
    last = pd.DataFrame(main).query("y").groupby("reader_id")["lent_at"].max()
    readers = {"reader_id": np.arange(1000, 1090), "segment": random.choice(list("abc"), 90)}
    readers[column] = last.reindex(readers["reader_id"]).array + pd.Timedelta(days=2)
    project = draft({"loans": main, table: readers})
    assert f'event_time="{column}"' not in project.definitions
    assert not project.reads(column)
    assert column in project.said
    assert project.reads("segment")


def test_a_harmless_event_counts_from_its_time_on(draft: Drafter, random: Random) -> None:
    """Its values did not exist before."""
    surveys = {"reader_id": np.arange(1000, 1090), "score": random.random(90)}
    surveys["answered_at"] = days(random.uniform(0, 240, 90))
    main = loans(random, reader_id=random.integers(1000, 1090, ROWS))
    assert "as of answered_at" in draft({"loans": main, "surveys": surveys}).said


def test_rows_that_were_deleted_after_the_outcome_are_noticed(
    draft: Drafter, random: Random
) -> None:
    """The lack of a row would give the outcome away."""
    main = loans(random, loan_id=np.arange(ROWS) + 5000)
    kept = main["loan_id"][~(main["y"] & (random.random(ROWS) < 0.4))]
    project = draft({"loans": main, "terms": {"loan_id": kept, "fee": random.random(len(kept))}})
    assert "rows without a match have the same y" in project.said
    assert not project.reads("fee")


def test_a_linked_year_is_a_time_if_that_of_the_main_table_is(
    draft: Drafter, random: Random
) -> None:
    """As a key, it would show the results of the season before its salaries are known."""
    keys = {
        "playerID": np.arange(ROWS) // 6,
        "yearID": np.arange(ROWS) % 6 + np.arange(ROWS) // 36 + 1980,
    }
    batting = pd.DataFrame({**keys, "hits": random.integers(0, 200, ROWS)})
    project = draft(
        {"salaries": {**keys, "y": random.random(ROWS)}, "batting": batting}, time="yearID"
    )
    rows = pd.read_parquet(project.folder / "data/salaries.parquet")
    joined = project.load().join(rows, "y_inputs", time="event_time").to_pandas()
    np.testing.assert_array_equal(
        joined.player_batting__hits_last, batting.groupby("playerID").hits.shift()
    )


def test_the_year_of_a_listed_item_is_no_question(draft, random):
    books = {"book_id": range(100), "year": random.integers(1950, 2020, 100)}
    main = loans(random, book_id=random.integers(0, 100, ROWS))
    project = draft({"loans": main, "books": books}, label_delay="0")
    assert project.reads("year")
    assert not project.questions


def test_the_year_of_a_later_event_is_left_out_with_its_details(draft, random):
    has_left = random.random(100) < 0.3
    readers = {
        "reader_id": range(100),
        "birth_year": pd.Series(random.integers(1950, 2000, 100)).mask(np.arange(100) < 5),
        "exit_year": pd.Series(random.integers(2027, 2030, 100)).where(has_left),
        "exit_reason": pd.Series(random.choice(["moved", "died"], 100)).where(has_left),
    }
    main = loans(random, reader_id=random.integers(0, 100, ROWS))
    project = draft({"loans": main, "readers": readers})
    assert [name for name in [*readers][1:] if project.reads(name)] == ["birth_year"]


def test_a_lone_year_of_a_thing_is_no_question(draft: Drafter, random: Random) -> None:
    """As in a table of crashes, with the year of each vehicle."""
    rows = {"yearVeh": random.integers(1990, 2003, ROWS), "speed": random.random(ROWS)}
    project = draft({"crashes": rows | {"y": random.random(ROWS)}})
    assert "add --time yearveh" in project.said
    assert "[uncertain-time]" not in project.said
