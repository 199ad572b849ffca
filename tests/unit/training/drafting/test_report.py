"""``init`` prints one screen, and keeps the rest in the project."""

import numpy as np
import pytest

from tests.support.training.drafting.structure import ROWS, draft, loans, random, write
from tondo.app.errors import BadInput

__all__ = ["draft", "random"]


def test_many_findings_fit_one_screen_and_none_is_lost(tondo, tmp_path, random):
    columns = {
        f"reading_of_meter_{n}": np.where(np.arange(ROWS) % 50, random.random(ROWS), -9999)
        for n in range(30)
    }
    readers = np.arange(ROWS) % 60
    tables = {
        "loans": loans(random, reader_id=readers, y=random.random(ROWS) < readers / 60, **columns),
        **{f"list_{name}": {name: ["p", "q"]} for name in "abcdefghij"},
    }
    done = tondo("init", tmp_path / "p", "--data", *write(tmp_path, tables), "--predict", "y")
    screen, report = done.err + done.out, (tmp_path / "p/init-report.txt").read_text()
    assert len(screen.splitlines()) <= 20
    assert len(screen.split()) <= 200
    questions = [line for line in screen.splitlines() if line.startswith("? ")]
    assert len(questions) == 3
    assert "--label-delay" in questions[0]
    assert "with 38 more questions" in screen
    assert report.count("\n? ") == 41
    assert "/init-report.txt" in (tmp_path / "p/.gitignore").read_text()


def test_a_cell_cannot_add_lines_to_the_report(draft, random):
    fees = ["1.5"] * (ROWS - 1) + ["\x1b[2J\n? free"]
    said = draft({"loans": loans(random, fee=fees)}).said
    assert "\x1b" not in said
    assert "\n? free" not in said


def test_a_dropped_column_is_not_read_in_any_table(draft, random):
    readers = {"reader_id": range(60), "pages": random.random(60), "age": random.random(60)}
    tables = {"loans": loans(random, reader_id=np.arange(ROWS) % 60), "readers": readers}
    project = draft(tables, drop="Pages")
    assert "pages" not in project.definitions
    assert "Left out: readers.pages, because it was passed to --drop" in project.said
    project.load()
    assert "pages" in draft(tables, drop="readers.pages").report.summary["Inputs"]


@pytest.mark.parametrize(("name", "problem"), [("y", "the target"), ("page", "not found")])
def test_a_column_that_cannot_be_dropped_is_refused(draft, random, name, problem):
    with pytest.raises(BadInput, match=problem):
        draft({"loans": loans(random)}, drop=name)


@pytest.mark.parametrize("kind", ["rare", "long tail", "many names"])
def test_a_column_that_gives_the_label_away_is_left_out_whatever_its_type(draft, random, kind):
    x = random.normal(size=ROWS)
    column, y = {
        "rare": (x, x > 2.3),
        "long tail": (x, np.exp(3 * x)),
        "many names": ([f"n{n}" for n in np.arange(ROWS) % 15], np.arange(ROWS) % 15 == 7),
    }[kind]
    assert draft({"loans": loans(random, x=column, y=y)}).report.summary["Leaks"] == (
        "left out x (--keep)"
    )


def test_a_single_column_is_refused_with_a_hint(draft, random):
    with pytest.raises(BadInput, match="no usable feature columns"):
        draft({"losses": {"y": random.random(ROWS)}})
