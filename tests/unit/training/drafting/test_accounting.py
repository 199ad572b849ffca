"""``init --data`` accounts for each file, sheet, column and row, and states what it decides."""

from __future__ import annotations

import re
from pathlib import Path

import numpy as np
import pytest

from tests.support.app.relational_data import SHAPES, make_case
from tests.support.features.workbooks import write_workbook
from tests.support.training.drafting.accounting import check_accounting, read
from tests.support.training.drafting.structure import ROWS, Drafter, draft, loans, random
from tondo.app.projects.starter.service.from_tables import create_from_tables
from tondo.features.durations import DAY
from tondo.features.reading.format import Format

__all__ = ["draft", "random"]
Random = np.random.Generator


@pytest.mark.thorough
@pytest.mark.parametrize("seed", range(len(SHAPES)))
def test_untidy_folders_are_accounted_for(tmp_path: Path, random: Random, seed: int) -> None:
    """With stray files, saved indexes, missing labels, and customers numbered per tenant."""
    files, project = tmp_path / "files", tmp_path / "p"
    files.mkdir()
    case = make_case(seed, files, "tenants")
    for path in list(files.iterdir()):
        rows = read(path)
        if "target" in rows:
            rows["target"] = rows.target.mask(random.random(len(rows)) < 0.02)
        getattr(rows, f"to_{path.suffix[1:]}")(path, index=True)
    for name in ("returns.sav", "_old.csv"):
        (files / name).write_text("a,b\n1,2\n")
    ahead = case.ahead_days * DAY
    said = "\n".join(
        create_from_tables(project, "p", [files], "target", format=Format(), ahead=ahead)
    )
    check_accounting(files, project, said)


def test_other_sheets_and_titles_are_named(tmp_path: Path, random: Random) -> None:
    """The header is in the third row."""
    rows = [["Loans"], ["2025"], ["pages", "y"], *random.random((200, 2)).tolist()]
    path = write_workbook(tmp_path / "loans.xlsx", {"North": rows, "South": rows})
    said = "\n".join(
        create_from_tables(tmp_path / "p", "p", [path], "y", format=Format(sheet="North"))
    )
    assert "North, South. Only North is read" in said
    assert "lines 1 to 2 of loans.xlsx" in said


def test_links_are_stated_with_their_unmatched_rows(draft: Drafter, random: Random) -> None:
    """The option in the hint removes the link."""
    readers = {"reader_id": range(10, 105), "age": random.random(95)}
    tables = {"loans": loans(random, reader_id=np.arange(ROWS) % 100), "readers": readers}
    said = draft(tables).said
    assert "no match for 90 of 900 rows of loans and 5 of 95 rows of readers" in said
    assert "Not used: readers" in draft(tables, link=re.findall(r"--link (\S+=none)", said)).said
