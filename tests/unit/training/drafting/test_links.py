"""``init --data`` joins only what belongs together, and obeys or refuses every option."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pandas as pd
import pytest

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
from tondo.app.errors import BadInput
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.durations import DAY
from tondo.features.reading.format import Format

__all__ = ["draft", "random"]
Random = np.random.Generator


@pytest.mark.sampled
@pytest.mark.parametrize("counter", ["row_id", "index", "entry_id", "id"])
@pytest.mark.parametrize("step", [1, 7])
def test_row_counters_do_not_link(draft: Drafter, random: Random, counter: str, step: int) -> None:
    """Both tables count their own rows, and the member is what they share."""
    members = 500 + step * np.arange(ROWS)
    main = {counter: random.permutation(ROWS), **loans(random, member_id=members)}
    people = {counter: range(ROWS), "member_id": members, "age": random.integers(9, 90, ROWS)}
    said = draft({"loans": main, "people": people}).said
    assert "include age of each member_id from people" in said
    assert f"each {counter}" not in said


def test_row_numbers_alone_are_only_a_possible_link(draft: Drafter, random: Random) -> None:
    """Even if the tables are equally long."""
    rooms = {"row_id": range(ROWS), "seats": random.random(ROWS)}
    tables = {"loans": loans(random, row_id=range(ROWS)), "rooms": rooms}
    assert "only by chance" in draft(tables).said
    assert draft(tables, link="loans.row_id=rooms.row_id").reads("seats")


def test_a_date_of_death_is_no_event_time(draft: Drafter, random: Random) -> None:
    """The living have none. Neither it nor its flag is read."""
    has_died = random.random(ROWS) < 0.4
    members = {
        "member_id": range(ROWS),
        "height": random.random(ROWS),
        "dod": days(random.uniform(300, 900, ROWS)).where(has_died),
        "gone": has_died,
    }
    project = draft({"loans": loans(random, member_id=range(ROWS)), "members": members})
    assert [name for name in ("height", "dod", "gone") if project.reads(name)] == ["height"]


@pytest.mark.sampled
@pytest.mark.parametrize("kind", ["winner", "top three", "rank"])
@pytest.mark.parametrize("sizes", [(12, 13), (6, 16)])
def test_a_fixed_number_of_winners_is_no_leak(
    draft: Drafter, random: Random, kind: str, sizes: tuple[int, int]
) -> None:
    """The mean outcome of a heat follows from its size, so no column is computed from it."""
    lanes = random.integers(*sizes, 120)
    rank = np.concatenate([random.permutation(count) for count in lanes])
    label = {"winner": rank == 0, "top three": rank < 3, "rank": rank}[kind]
    heats = {"heat_id": range(120), "wind": random.normal(20, 1, 120), "starters": lanes}
    runs = {"heat_id": np.repeat(np.arange(120), lanes), "age": random.random(len(rank))}
    project = draft({"runs": {**runs, "y": label}, "heats": heats})
    assert "computed from" not in project.said
    assert project.reads("wind")


def library(random: Random) -> Tables:
    """Fees are paid at the moment of a loan. Readers and copies share only their branch."""
    main = loans(random, loan_id=range(ROWS), reader_id=random.integers(0, 90, ROWS))
    label, branches = main.pop("y"), random.integers(1, 4, 200)
    fees = {"loan_id": range(ROWS), "reader_id": main["reader_id"], "paid_at": main["lent_at"]}
    return {
        "fees": {**fees, "y": label},
        "a_readers": {"reader_id": range(90), "branch_id": branches[:90], "age": random.random(90)},
        "copies": {"copy_id": range(200), "branch_id": branches, "wear": random.random(200)},
        "loans": {**main, "copy_id": random.integers(0, 200, ROWS)},
    }


@pytest.mark.sampled
@pytest.mark.parametrize(
    "link", [(), "loans.copy_id=copies.copy_id", "loans.reader_id=a_readers.reader_id"]
)
def test_a_table_is_reached_by_its_key(draft: Drafter, random: Random, link: Any) -> None:
    """Not by a column that repeats on both sides. Naming a link that holds anyway is fine."""
    project = draft(library(random), link=link)
    assert "Not used" not in project.said
    assert project.reads("copies_wear")


@pytest.mark.thorough
def test_facts_of_the_same_moment_are_known(draft: Drafter, random: Random) -> None:
    """Although their table also is the reader's history."""
    tables = library(random)
    project = draft(tables)
    assert "history of loans for the same reader_id" in project.said
    joined = project.load().join(pd.DataFrame(tables["fees"]), "y_inputs", time="paid_at")
    assert joined["loan_facts__pages"].to_pylist() == list(tables["loans"]["pages"])


@pytest.mark.sampled
@pytest.mark.parametrize(
    "options",
    [
        {"link": "a_readers.branch_id=loans.copy_id"},
        {"link": "fees.reader_id=rooms.room_id"},
        {"keep": "rooms"},
        {"keep": "rooms.name"},
        {"keep": "paid_at"},
        {"keep": "copies.branch_id"},
    ],
)
def test_options_without_an_effect_are_refused(
    draft: Drafter, random: Random, options: dict[str, str]
) -> None:
    """Nothing can be read from the rooms, and both other tables are joined in another way."""
    rooms = {"room_id": range(90), "name": [f"Room {number}" for number in range(90)]}
    with pytest.raises(BadInput, match="would have no effect"):
        draft({**library(random), "rooms": rooms}, **options)


def test_a_key_is_used_or_refused(draft: Drafter, random: Random) -> None:
    """Few repeats are enough for a history that the user asks for."""
    tables = {"loans": loans(random, card=np.arange(ROWS) % 700, slip=range(ROWS))}
    assert "for the same card" in draft(tables, key="card").said
    with pytest.raises(BadInput, match="--key slip would have no effect"):
        draft(tables, key="slip")


def test_a_forecast_names_every_column_that_it_does_not_read(
    draft: Drafter, random: Random
) -> None:
    """With the option that makes it an input."""
    rows = {name: random.integers(0, 9, ROWS) for name in "abcd"}
    rows |= {"day": days(range(ROWS)), "fair": random.choice(["no", "big"], ROWS)}
    project = draft({"sales": {**rows, "y": random.random(ROWS)}}, ahead=DAY, keep="d")
    assert "Left out: fair, because it may not be known that far ahead" in project.said
    assert "requests send d; of any others, only their past" in project.report.summary["Inputs"]
    assert [name for name in "abcd" if f'"{name}": f.col' in project.definitions] == ["d"]


@pytest.mark.sampled
@pytest.mark.parametrize(("name", "key"), [("claims_test", "sk_id_claim"), ("recent", "ticket")])
def test_other_rows_of_the_same_kind_are_not_joined(
    tmp_path: Path, random: Random, name: str, key: str
) -> None:
    """Nor is a sample submission. A serial number of the same name is a link."""
    ids, serials = 70_000 + np.arange(ROWS), 3_000_000 + np.arange(2_000)
    rows = pd.DataFrame({key: ids, "size": random.random(ROWS), "age": random.random(ROWS)})
    tables = {
        "claims": {**rows[:700], "y": random.random(700) < 0.4},
        name: {**rows[700:]},
        "answers": {key: ids[700:], "y": random.random(200)},
        "repairs": {key: random.choice(ids, 2_000), "job": serials, "cost": random.random(2_000)},
        "parts": {"job": np.repeat(serials, 2), "weight": random.random(4_000)},
    }
    files, folder = write(tmp_path, tables), tmp_path / "p"
    lines = create_from_tables(folder, "p", files, "claims.y", format=Format())
    project = Draft(folder, lines)
    assert project.said.count("it seems to be another split of claims") == 2
    assert name not in project.definitions
    assert "weight" in project.definitions
