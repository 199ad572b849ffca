"""``init --data`` states what it assumes, and finds labels and values that look ahead."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.assumptions import Random, fails_within, panel
from tests.support.training.drafting.structure import ROWS, Draft, Drafter, draft, loans, random
from tondo.features.durations import DAY, HOUR
from tondo.features.reading.format import Format
from tondo.training.drafting.read.stage import read_tables
from tondo.training.drafting.split.delays import horizon_from_name
from tondo.training.drafting.write.report import ASSUMPTIONS_HEADING

__all__ = ["draft", "random"]


def assumptions(project: Draft) -> list[str]:
    """The printed assumptions, which model.py must repeat."""
    lines = project.said.partition(f"{ASSUMPTIONS_HEADING}\n")[2].partition("\n\n")[0].splitlines()
    source = (project.folder / "models/y/model.py").read_text().replace("\n#   ", " ")
    assert all(f"# {line}\n" in source for line in lines), source
    return lines


def test_assumptions_name_columns_tables_and_the_label(draft: Drafter, random: Random) -> None:
    """The inputs are listed by how much they explain."""
    reader, age, fee = random.integers(0, 90, ROWS), random.normal(size=90), random.random(ROWS)
    y = age[reader] + 4 * fee + 0.7 * random.normal(size=ROWS) > 2
    readers = {"reader_id": range(90), "age": age, "height": random.normal(size=90)}
    project = draft({"loans": loans(random, reader_id=reader, fee=fee, y=y), "readers": readers})
    columns, tables, label = assumptions(project)
    assert "pass it to --drop" in columns
    assert "rows in readers were final" in tables
    assert "known as of its lent_at" in label
    assert project.report.summary["Inputs"].startswith("fee, readers.age, ")
    assert project.questions == ["uncertain-label"]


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
    assert "RollingSplit" in project.split
    assert horizon * DAY <= project.model.spine.delay <= 2 * horizon * DAY
    assert "--label-delay" in assumptions(project)[-1]


def test_without_room_for_a_gap_subjects_stay_together(draft: Drafter, random: Random) -> None:
    """Unless they share their outcomes, which such a split would reveal."""
    project = draft({"machines": panel(random, fails_within(random, 150, 24, 10))})
    assert 'RandomSplit(by="machine_id"' in project.split
    shared = np.tile(np.arange(24) // 12 == 0, (150, 1)) ^ (random.random((150, 24)) < 0.02)
    project = draft({"machines": panel(random, shared)})
    assert "RollingSplit" in project.split
    assert project.questions == ["test-overlap"]
    assert not project.reads("y")


def test_lasting_differences_between_subjects_need_no_gap(draft: Drafter, random: Random) -> None:
    """A machine that always fails often is honest signal."""
    labels = random.random((40, 80)) < random.choice([0.1, 0.9], (40, 1))
    assert draft({"machines": panel(random, labels)}).model.spine.label_delay == 0


def test_a_copy_of_the_last_outcome_is_left_out(draft: Drafter, random: Random) -> None:
    """A lasting risk stays."""
    reader, risk = random.permutation(ROWS) % 300, random.normal(size=300)
    table = loans(random, reader_id=reader, y=risk[reader] + random.normal(size=ROWS) * 2 > 0.5)
    outcomes = pd.DataFrame(table).groupby("reader_id").y
    readers = {
        "reader_id": range(300),
        "risk": risk.round(2),
        "state": np.where(outcomes.last(), "late", "fine"),
    }
    project = draft({"loans": table, "readers": readers})
    assert [name for name in readers if project.reads(name)] == ["risk"], project.said
    assert draft({"loans": table, "readers": readers}, keep="readers.state").reads("state")
