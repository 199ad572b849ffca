"""How ``init --data`` finds links, ids, subjects, series and leaks, and what it says if unsure."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

from tests.conftest import Tondo
from tests.support.training.drafting.structure import ROWS, Draft, Drafter, days, loans, write
from tests.support.training.drafting.structure import draft as draft
from tests.support.training.drafting.structure import random as random
from tondo.app.errors import BadInput
from tondo.features.durations import DAY
from tondo.training.drafting.profile.key_names import is_id_name, key_stem


@pytest.mark.parametrize(
    "names",
    [
        ("reader", "readers", "reader_id", "readerid", "id_reader", "reader_no", "reader_key"),
        ("category_id", "categories"),
        ("movie_id", "movies"),
        ("address_id", "addresses"),
        ("status_code", "statuses"),
        ("warehouse_id", "warehouses"),
        ("branch_id", "branches"),
        ("person_id", "people"),
    ],
)
def test_spellings_of_a_key_have_one_stem(names: Sequence[str]) -> None:
    """Including the plural that names its table."""
    assert len(set(map(key_stem, names))) == 1


def test_words_that_end_in_id_are_not_ids() -> None:
    """Although ``CustomerID`` arrives in lower case."""
    assert not any(map(is_id_name, ("amount_paid", "is_valid", "uric_acid", "bid", "turkey")))
    assert all(map(is_id_name, ("customerid", "userid", "zip", "uid")))


def test_a_weak_link_is_named_and_its_hint_works(
    tondo: Tondo, tmp_path: Path, random: np.random.Generator
) -> None:
    """Small integers overlap by chance, so the user decides."""
    readers = {"id": range(1, 201), "age": random.integers(9, 90, 200)}
    tables = {"loans": loans(random, Holder=random.integers(1, 201, ROWS)), "readers": readers}
    options = ("--data", *write(tmp_path, tables), "--predict", "y")
    unsure = tondo("init", tmp_path / "one", *options)
    hint = re.search(r"Not used: readers, .* add (--link \S+=readers\.id)", unsure.err)
    assert hint, unsure.err
    linked = tondo("init", tmp_path / "two", *options, *shlex.split(hint[1]))
    assert "readers.age" in linked.err
    assert not Draft(tmp_path / "two").reads("holder")


@pytest.mark.sampled
@pytest.mark.parametrize(("answer", "is_used"), [("yes", True), ("no", False)])
def test_a_weak_link_is_asked_about(
    draft: Drafter, random: np.random.Generator, answer: str, *, is_used: bool
) -> None:
    """On a terminal."""
    readers = {"id": range(1, 201), "age": random.integers(9, 90, 200)}
    tables = {"loans": loans(random, holder=random.integers(1, 201, ROWS)), "readers": readers}
    questions = []
    project = draft(tables, ask=lambda question, _: questions.append(question) or answer)
    assert questions == ["Does loans.holder refer to readers.id?"]
    assert project.reads("age") == is_used


def test_counts_and_row_numbers_are_not_links(draft: Drafter, random: np.random.Generator) -> None:
    """Both tables have an ``id``, and a quantity lies within the range of the other's."""
    main = loans(random, id=range(1, ROWS + 1), renewals=random.integers(1, 4, ROWS))
    project = draft({"loans": main, "rooms": {"id": range(1, 41), "seats": random.random(40)}})
    assert "Not used: rooms" in project.said
    assert project.reads("renewals")


def test_distinctive_values_link_whatever_the_names(
    draft: Drafter, random: np.random.Generator
) -> None:
    """Also two tables that refer to the same third one. ``none`` removes a link."""
    cards = np.array([f"R-{number}" for number in range(200)])
    tables = {
        "loans": loans(random, holder=random.choice(cards, ROWS)),
        "readers": {"card": cards, "age": random.integers(9, 90, 200)},
        "fines": {
            "payer": random.choice(cards, 500),
            "fined_at": days(random.uniform(0, 240, 500)),
            "cents": random.integers(50, 900, 500),
        },
    }
    project = draft(tables)
    assert (project.reads("age"), project.reads("cents")) == (True, True)
    assert "Prepared" not in project.said
    assert "Not used: readers" in draft(tables, link="loans.holder=none").said


def test_keys_without_common_values_are_reported(
    draft: Drafter, random: np.random.Generator
) -> None:
    """With an example of each; naming the link does not help."""
    readers = {"reader_id": [f"R{number}" for number in range(50)], "age": random.random(50)}
    tables = {"loans": loans(random, reader_id=random.integers(0, 50, ROWS)), "readers": readers}
    assert re.search(r"no values in common \(for example \d+ and 'R0'\)", draft(tables).said)
    with pytest.raises(BadInput, match="no values in common"):
        draft(tables, link="loans.reader_id=readers.reader_id")


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("options", "what"),
    [
        ({"link": "reader_id"}, "must specify two columns"),
        ({"link": "reader_id=loans.pages"}, "two different tables"),
        ({"link": "lent_at=readers.id"}, "cannot be a key"),
        ({"key": "y"}, "the target column"),
        ({"key": "raeder_id"}, "column 'raeder_id' not found"),
        ({"time": "pages,"}, "time"),
    ],
)
def test_options_that_cannot_work_are_refused(
    draft: Drafter, random: np.random.Generator, tmp_path: Path, options: dict[str, str], what: str
) -> None:
    """Nothing is written."""
    readers = {"id": range(50), "age": random.random(50)}
    main = loans(random, reader_id=random.integers(0, 50, ROWS))
    with pytest.raises(BadInput, match=what):
        draft({"loans": main, "readers": readers}, **options)
    assert not (tmp_path / "p0").exists()


@pytest.mark.thorough
def test_awkward_names_and_key_types_still_load(
    draft: Drafter, random: np.random.Generator
) -> None:
    """A table named like a keyword, a key written as 3.0, and one that is text on one side."""
    grade = np.where(random.random(ROWS) < 0.1, np.nan, random.integers(1, 31, ROWS))
    main = loans(random, class_id=grade, reader_id=random.integers(0, 99, ROWS))
    classes = {"id": range(1, 31), "pupils": random.integers(15, 35, 30)}
    readers = {
        "id": [*map(str, range(99)), *(f"guest{n}" for n in range(30))],
        "age": random.random(129),
    }
    project = draft({"loans": main, "class": classes, "reader": readers})
    joined = project.load().join(
        pd.DataFrame(main).assign(reader_id="7").dropna().astype({"class_id": int}),
        "y_inputs",
        time="lent_at",
    )
    assert joined["reader_facts__age"].to_pylist()[0] == pytest.approx(readers["age"][7])
    assert joined["class_facts__pupils"].null_count == 0


def test_ids_are_never_numbers(draft: Drafter, random: np.random.Generator) -> None:
    """One with few values is a category, and ``--keep`` makes a doubtful one a number again."""
    main = {
        "BranchID": random.integers(10, 16, ROWS),
        "book_id": random.integers(1, 800, ROWS),
        "shelf_number": random.integers(1, 500, ROWS),
        "floor_number": random.integers(0, 5, ROWS),
        "y": random.random(ROWS),
    }
    project = draft({"loans": main})
    assert [name for name in map(str.lower, main) if project.reads(name)] == ["floor_number"]
    assert 'f.col("branchid").cast(str)' in project.definitions
    assert "If it is a quantity, add --keep shelf_number" in project.said
    assert draft({"loans": main}, keep="shelf_number").reads("shelf_number")


def test_dates_of_the_same_day_do_not_leak(draft: Drafter, random: np.random.Generator) -> None:
    """A complaint has only a date, which looks earlier than the loan that caused it."""
    main = loans(random, reader_id=random.integers(0, 200, ROWS))
    caused = pd.DataFrame(main).query("y")
    complaints = {"reader_id": caused.reader_id, "day": caused.lent_at.dt.date}
    project = draft({"loans": main, "complaints": complaints})
    assert 'event_time="day_end"' in project.definitions


def test_a_table_of_consequences_is_not_used_unless_kept(
    draft: Drafter, random: np.random.Generator
) -> None:
    """Only late loans have a fine. Even if the table is kept, its ids are not read."""
    main = loans(random, id=np.arange(ROWS))
    late = main["id"][main["y"]][::2]
    fines = {"id": range(len(late)), "loan_id": late, "cents": random.integers(50, 900, len(late))}
    tables = {"loans": main, "fines": fines}
    assert "Not used: fines, because it only has rows for one value of y" in draft(tables).said
    kept = draft(tables, keep="fines")
    assert (kept.reads("cents"), kept.reads("id")) == (True, False)


def test_sessions_are_events_and_not_versions(draft: Drafter, random: np.random.Generator) -> None:
    """Although they have a start and an end."""
    start = random.uniform(0, 240, 2_000)
    sessions = {
        "reader_id": random.integers(0, 200, 2_000),
        "start_time": days(start),
        "end_time": days(start + 0.02),
    }
    main = loans(random, reader_id=random.integers(0, 200, ROWS))
    assert "history of sessions" in draft({"loans": main, "sessions": sessions}).said


def test_a_later_time_of_a_parent_is_left_out(draft: Drafter, random: np.random.Generator) -> None:
    """The earlier one becomes an age, and does not hide the row."""
    readers = {
        "id": range(200),
        "joined": days(random.uniform(-400, -1, 200)),
        "last_seen": days(random.uniform(100, 300, 200)),
    }
    main = loans(random, reader_id=random.integers(0, 200, ROWS))
    project = draft({"loans": main, "readers": readers})
    assert (project.reads("joined"), project.reads("last_seen")) == (True, False)
    assert "readers.last_seen, because it is often later than lent_at" in project.said


@pytest.mark.sampled
@pytest.mark.parametrize("name", ["animal", "subject"])
def test_rows_of_one_subject_stay_together(
    draft: Drafter, random: np.random.Generator, name: str
) -> None:
    """Their measurements are nearly equal, even though their outcomes vary."""
    traits = np.repeat(random.normal(size=(150, 3)), 6, axis=0) + random.normal(0, 0.02, (ROWS, 3))
    rows = {name: np.repeat(np.arange(150), 6), **dict(zip("abc", traits.T, strict=True))}
    rows["y"] = np.repeat(random.normal(size=150), 6) + random.normal(size=ROWS)
    project = draft({"trials": rows})
    assert (f'by="{name}"' in project.split, project.reads(name)) == (True, False)


def test_an_age_is_no_subject_unless_the_user_says_so(
    draft: Drafter, random: np.random.Generator
) -> None:
    """Other columns follow it smoothly."""
    age = random.integers(2, 60, ROWS)
    rows = {"age": age, "a": age + random.random(ROWS), "b": age**2 + random.random(ROWS)}
    rows["y"] = random.random(ROWS) < 0.5
    assert draft({"trees": rows}).reads("age")
    assert 'by="age"' in draft({"trees": rows}, key="Age").split


def test_series_are_named_by_lasting_columns(draft: Drafter, random: np.random.Generator) -> None:
    """Not by a measurement that happens to differ. If nothing else differs, the user is asked."""
    day, hall, line = np.unravel_index(np.arange(ROWS), (100, 3, 3))
    rows = {"day": days(day), "power": random.integers(0, 800, ROWS), "y": random.random(ROWS)}
    project = draft({"output": {**rows, "hall": hall, "line": line}}, ahead=DAY)
    assert 'key=("hall", "line")' in project.definitions
    planned = draft({"output": {**rows, "hall": hall, "line": line}}, ahead=DAY, keep="power")
    assert "Requests supply power, hall, line." in planned.said
    with pytest.raises(BadInput, match="cannot determine which columns") as refusal:
        draft({"output": rows}, ahead=DAY)
    assert "--key power" in refusal.value.hint
    assert 'key="power"' in draft({"output": rows}, ahead=DAY, key="power").definitions


def test_series_with_times_of_their_own_keep_their_id(
    draft: Drafter, random: np.random.Generator
) -> None:
    """No two readings have the same time, but they are not one series."""
    rows = loans(random, meter_id=random.integers(0, 9, ROWS), y=random.random(ROWS))
    assert 'key="meter_id"' in draft({"readings": rows}, ahead=DAY).definitions


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("ours", "theirs"),
    [("read_id", "id"), ("l_readerkey", "r_readerkey"), ("sku", "sku"), ("id", "id")],
)
def test_other_spellings_of_links(
    draft: Drafter, random: np.random.Generator, ours: str, theirs: str
) -> None:
    """Abbreviated, with a prefix for the table, or the same; a duplicate row does no harm."""
    readers = {theirs: [*range(200), *([] if ours == "id" else [7])]}
    readers["age"] = [number % 70 + 0.5 for number in readers[theirs]]
    main = loans(random, **{ours: random.integers(0, 200, ROWS)})
    assert (
        f"include age of each {ours} from readers"
        in draft({"loans": main, "readers": readers}).said
    )


@pytest.mark.sampled
@pytest.mark.parametrize("has_end", [True, False])
def test_the_end_of_a_version_is_never_read(
    draft: Drafter, random: np.random.Generator, *, has_end: bool
) -> None:
    """Neither a date far in the future, nor the flag of the current row."""
    plans = {
        "reader_id": np.repeat(np.arange(200), 2),
        "effective_from": ["2025-01-15", "2025-05-20"] * 200,
        "effective_to": ["2025-05-19", "9999-12-31"] * 200,
        "current": ["N", "Y"] * 200,
        "fee": random.random(400),
    }
    if not has_end:
        del plans["effective_to"]
    project = draft(
        {"loans": loans(random, reader_id=random.integers(0, 200, ROWS)), "plans": plans}
    )
    assert [name for name in ("effective_to", "current", "fee") if project.reads(name)] == ["fee"]
    assert 'event_time="effective_from"' in project.definitions


def test_lines_that_add_up_to_the_label_are_left_out(
    draft: Drafter, random: np.random.Generator
) -> None:
    """The total of an invoice is the sum of price times quantity."""
    invoice = random.integers(0, 300, ROWS)
    lines = {
        "invoice_id": invoice,
        "price": random.gamma(2, 9, ROWS),
        "units": random.integers(1, 9, ROWS),
    }
    total = np.bincount(invoice, lines["price"] * lines["units"], 300).round(2)
    project = draft({"invoices": {"id": range(300), "y": total}, "lines": lines})
    assert "lines.price, because the sum of price times units determines y" in project.said
    assert (project.reads("count"), "price" in project.definitions) == (True, False)


FORMULAS: dict[str, Callable[..., Any]] = {
    "product": lambda a, b, n: (a * n).round(2),
    "discounted": lambda a, b, n: (a * n * (1 - b / 400)).round(2),
    "with a fee": lambda a, b, n: (a * n + b).round(2),
    "ratio": lambda a, b, n: (a / b**2 * 1e4).round(1),
    "difference": lambda a, b, n: a - b,
    "with typos": lambda a, b, n: np.where(np.arange(len(a)) % 40, a + b, 0),
    "comparison": lambda a, b, n: a > b,
    "threshold of a product": lambda a, b, n: a * n > 200,
    "bands": lambda a, b, n: np.array(["low", "fair", "high"])[np.digitize(a / b, [0.7, 1.4])],
}


@pytest.mark.sampled
@pytest.mark.parametrize("kind", FORMULAS)
def test_columns_that_determine_the_label_are_left_out(
    draft: Drafter, random: np.random.Generator, kind: str
) -> None:
    """Other columns stay."""
    a, b = random.uniform(20, 100, (2, ROWS)).round(2)
    rows = {"a": a, "b": b, "n": random.integers(1, 8, ROWS), "other": random.random(ROWS)}
    project = draft({"bills": {**rows, "y": FORMULAS[kind](a, b, rows["n"])}})
    assert "together determine y. If it is known in advance, add --keep" in project.said
    assert (project.reads("a"), project.reads("other")) == (False, True)


def test_a_formula_may_span_tables_and_be_overruled(
    draft: Drafter, random: np.random.Generator
) -> None:
    """The list price is trusted, and the total is not."""
    price, book = random.uniform(5, 60, 80).round(2), random.integers(0, 80, ROWS)
    copies = random.integers(1, 30, ROWS)
    tables = {
        "sales": {"book_id": book, "total": (price[book] * copies).round(2), "y": copies},
        "books": {"id": range(80), "price": price},
    }
    project = draft(tables)
    assert (project.reads("total"), project.reads("price")) == (False, True)
    kept = draft(tables, keep="total")
    assert (kept.reads("total"), kept.reads("price")) == (True, True)
    assert "close to perfect" in kept.said


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["noisy number", "noisy class", "clusters", "mostly zero"])
def test_strong_honest_columns_stay(draft: Drafter, random: np.random.Generator, kind: str) -> None:
    """A good fit is not a formula, and classes that lie apart are not a rule."""
    a, b, noise = random.normal(size=(3, ROWS))
    label = {
        "noisy number": a + b + 0.1 * noise,
        "noisy class": a + b + 0.2 * noise > 0,
        "clusters": noise > 0,
        "mostly zero": np.where(noise > 1.7, np.exp(a), 0),
    }[kind]
    if kind == "clusters":
        a, b = a + 0.2 * b + 2 * label, a - 0.2 * b - 2 * label
    assert "Left out" not in draft({"cases": {"a": a, "b": b, "y": label}}).said


def test_a_shared_column_completes_a_key(draft: Drafter, random: np.random.Generator) -> None:
    """The readers of two libraries have the same numbers, and are not added up."""
    cards = {
        "site": np.repeat([10, 20], 60),
        "reader_id": np.tile(np.arange(60), 2),
        "allowance": random.uniform(1, 9, 120),
    }
    keys = {"site": random.choice([10, 20], ROWS), "reader_id": random.integers(0, 60, ROWS)}
    drafted = draft({"loans": loans(random, **keys), "cards": cards})
    assert drafted.reads("allowance")
    assert "cards_summary" not in drafted.said
    drafted.load()
