"""``init --data`` states what it assumes, and finds labels and values that look ahead."""

from __future__ import annotations

import runpy

import numpy as np
import pandas as pd
import pytest

from tests.support.app.starter.assumptions import Random, fails_within, panel
from tests.support.app.starter.structure import ROWS, Draft, Drafter, draft, loans, random
from tondo.app.starter.service.draft.assumptions import ASSUMPTIONS_HEADING
from tondo.app.starter.service.draft.horizons import horizon_from_name
from tondo.app.starter.service.draft.tables import read_tables
from tondo.features.durations import DAY, HOUR
from tondo.features.reading.format import Format

__all__ = ["draft", "random"]


def assumptions(project: Draft) -> list[str]:
    """The printed assumptions, which model.py must repeat."""
    lines = project.said.partition(f"{ASSUMPTIONS_HEADING}\n")[2].splitlines()
    source = (project.folder / "models/y/model.py").read_text().replace("\n#   ", " ")
    assert all(f"# {line}\n" in source for line in lines), source
    return lines


def test_assumptions_name_columns_tables_and_subjects(draft: Drafter, random: Random) -> None:
    """Of the columns, only those that the outcome depends on."""
    reader, age, fee = random.integers(0, 90, ROWS), random.normal(size=90), random.random(ROWS)
    y = age[reader] + 4 * fee + 0.7 * random.normal(size=ROWS) > 2
    readers = {"reader_id": range(90), "age": age, "height": random.normal(size=90)}
    project = draft({"loans": loans(random, reader_id=reader, fee=fee, y=y), "readers": readers})
    columns, tables, label = assumptions(project)
    assert "depends most on fee. " in columns
    assert "rows in readers were final" in tables
    assert "depends most on readers.age" in tables
    assert "the same reader_id occurs in several periods" in label
    assert "Check" not in project.said


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("name", "horizon"),
    [
        ("default_next_12m", 366 * DAY),
        ("fails_next_7_days", 7 * DAY),
        ("churn_90d", 90 * DAY),
        ("sales_next_week", 7 * DAY),
        ("readmitted_within_48h", 48 * HOUR),
        ("sales_last_30d", 0),
        ("temperature_2m", 0),
        ("delay_in_days", 0),
    ],
)
def test_names_that_look_ahead(draft: Drafter, random: Random, name: str, horizon: int) -> None:
    """A height, a unit or a past window is no horizon."""
    folder = draft({"loans": loans(random)}).folder
    (table,) = read_tables([folder / "data/loans.csv"], Format())
    assert horizon_from_name(table, "lent_at", name) == horizon


@pytest.mark.sampled
@pytest.mark.parametrize("horizon", [4, 10])
def test_overlapping_labels_get_a_gap(draft: Drafter, random: Random, horizon: int) -> None:
    """The labels of the last rows of a period are decided before the next one begins."""
    project = draft({"machines": panel(random, fails_within(random, 30, 200, horizon))})
    model = runpy.run_path(str(project.folder / "models/y/model.py"))["MODEL"]
    train, validate, test = model.split.bounds().values()
    assert horizon * DAY <= test[0] - validate[1] == validate[0] - train[1] <= 2 * horizon * DAY
    assert model.spine.delay == test[0] - validate[1]
    assert "increase GAP" in assumptions(project)[-1]


def test_without_room_for_a_gap_subjects_stay_together(draft: Drafter, random: Random) -> None:
    """Unless they share their outcomes, which such a split would reveal."""
    project = draft({"machines": panel(random, fails_within(random, 150, 24, 10))})
    assert 'RandomSplit(by="machine_id"' in project.split
    shared = np.tile(np.arange(24) // 12 == 0, (150, 1)) ^ (random.random((150, 24)) < 0.02)
    project = draft({"machines": panel(random, shared)})
    assert "TimeSplit" in project.split
    assert "Check: y is autocorrelated" in project.said


def test_lasting_differences_between_subjects_need_no_gap(draft: Drafter, random: Random) -> None:
    """A machine that always fails often is honest signal."""
    labels = random.random((40, 80)) < random.choice([0.1, 0.9], (40, 1))
    assert draft({"machines": panel(random, labels)}).split.startswith(
        "TimeSplit(train=(START, VALIDATE), "
    )


def test_values_from_the_last_or_first_outcome(draft: Drafter, random: Random) -> None:
    """Copies are left out, a loose one gets a warning, and a lasting risk stays."""
    reader, risk = random.permutation(ROWS) % 300, random.normal(size=300)
    table = loans(random, reader_id=reader, y=risk[reader] + random.normal(size=ROWS) * 2 > 0.5)
    outcomes = pd.DataFrame(table).groupby("reader_id").y
    readers = {
        "reader_id": range(300),
        "risk": risk.round(2),
        "state": np.where(outcomes.last(), "late", "fine"),
        "start": np.where(outcomes.first(), "bad", random.choice(["good", "fair"], 300)),
        "mood": (outcomes.last() + 0.4 * random.normal(size=300)).round(2),
    }
    project = draft({"loans": table, "readers": readers})
    assert [name for name in readers if project.reads(name)] == ["risk", "mood"], project.said
    assert "Check: readers.mood explains" in project.said
    assert "Check: readers.risk" not in project.said
    assert draft({"loans": table, "readers": readers}, keep="readers.state").reads("state")


@pytest.mark.parametrize(("rates", "is_warned"), [((0.6, 0.1), True), ((0.3, 0.3), False)])
def test_having_a_row_without_a_time(
    draft: Drafter, random: Random, rates: tuple[float, float], is_warned: bool
) -> None:
    """It gets a warning only if it predicts the outcome."""
    table = loans(random, loan_id=np.arange(ROWS))
    listed = np.flatnonzero(random.random(ROWS) < np.where(table["y"], *rates))
    calls = {"loan_id": listed, "minutes": random.integers(1, 60, len(listed))}
    project = draft({"loans": table, "calls": calls})
    assert ("Check: having a row in calls" in project.said) == is_warned
    assert "rows in calls were final" in assumptions(project)[1]


@pytest.mark.parametrize(("noise", "is_warned"), [(0, True), (2, False)])
def test_a_curve_of_three_columns(
    draft: Drafter, random: Random, noise: float, is_warned: bool
) -> None:
    """An installment, an amount and a term give the interest rate."""
    rate, amount = random.uniform(4, 28, ROWS), random.integers(10, 400, ROWS) * 100
    term = random.choice([24, 36, 60], ROWS)
    installment = (amount * rate / 1200 / (1 - (1 + rate / 1200) ** -term)).round(2)
    y = (rate + noise * random.normal(size=ROWS)).round(2)
    table = loans(random, amount=amount, term=term, installment=installment, y=y)
    said = draft({"loans": table}).said
    assert ("Check: amount and term and installment together" in said) == is_warned, said
