"""``init --data`` accounts for each file, sheet, column and row, and states what it decides."""

from __future__ import annotations

import re
from pathlib import Path

import numpy as np
import pandas as pd
import pytest

from tests.support.app.relational_data import SHAPES, make_case
from tests.support.app.starter.accounting import check_accounting, read
from tests.support.app.starter.assumptions import fails_within, panel
from tests.support.app.starter.identity import chain
from tests.support.app.starter.structure import ROWS, Drafter, days, draft, loans, random
from tests.support.features.workbooks import write_workbook
from tondo.app.starter.service.draft.project import draft_project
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
    said = "\n".join(draft_project(project, "p", [files], "target", format=Format(), ahead=ahead))
    check_accounting(files, project, said)
    if "realm" in case.main and re.search(r"same \w*(customer|client|company|member|busi)", said):
        assert re.search(r"realm.*--within", said), said


def test_other_sheets_and_titles_are_named(tmp_path: Path, random: Random) -> None:
    """The header is in the third row."""
    rows = [["Loans"], ["2025"], ["pages", "y"], *random.random((200, 2)).tolist()]
    path = write_workbook(tmp_path / "loans.xlsx", {"North": rows, "South": rows})
    said = "\n".join(draft_project(tmp_path / "p", "p", [path], "y", format=Format(sheet="North")))
    assert "North, South. Only North is read" in said
    assert "lines 1 to 2 of loans.xlsx" in said


@pytest.mark.sampled
@pytest.mark.parametrize("tenant", ["store_id", "mandant"])
@pytest.mark.parametrize("has_numbers", [False, True])
@pytest.mark.parametrize("is_timed", [False, True])
def test_merging_ids_without_a_list_is_stated(
    draft: Drafter, random: Random, tenant: str, has_numbers: bool, is_timed: bool
) -> None:
    """Whether the id is the key of a history or of the split."""
    orders = chain(random, tenant)["orders"].drop(columns=[] if is_timed else "lent_at")
    if has_numbers:
        orders[tenant] = orders[tenant].factorize()[0] * 100
    assert "add --within orders.customer_id=" in draft({"orders": orders}).said
    for scope in (tenant, "none"):
        said = draft({"orders": orders}, within=f"orders.customer_id={scope}").said
        assert "add --within orders.customer_id=" not in said


@pytest.mark.sampled
@pytest.mark.parametrize("has_tenants", [False, True])
def test_lasting_levels_show_a_tenant(draft: Drafter, random: Random, has_tenants: bool) -> None:
    """Customers who are alike in all regions stay whole."""
    who, region = random.integers(0, [100, 3], (3000, 2)).T
    keys = pd.DataFrame({"customer_id": who, "region": np.array([*"ABC"])[region]})
    minutes = random.normal(random.normal(size=(100, 3))[who, region * has_tenants], 0.5)
    visits = keys.assign(seen_at=days(random.uniform(0, 240, 3000)), minutes=minutes)
    said = draft({"orders": keys[:ROWS].assign(**loans(random)), "visits": visits}).said
    assert ("only unique within its region" in said) == has_tenants


@pytest.mark.sampled
@pytest.mark.parametrize("label", ["Total", "All stores", None])
def test_totals_far_from_their_terms_are_reported(
    draft: Drafter, random: Random, label: str | None
) -> None:
    """No piece that a reader sees has both."""
    keys = pd.MultiIndex.from_product([days(range(80)), [*"ABC"]], names=["date", "store"])
    rows = keys.to_frame(index=False).assign(price=random.random(240), y=random.poisson(30, 240))
    totals = rows.groupby("date", as_index=False).sum().assign(store=label)
    said = draft({"sales_1": rows, "sales_2": totals}).said
    assert "in 80 of its rows, with about the same sum" in said


def test_links_are_stated_with_their_unmatched_rows(draft: Drafter, random: Random) -> None:
    """The option in the hint removes the link."""
    readers = {"reader_id": range(10, 105), "age": random.random(95)}
    tables = {"loans": loans(random, reader_id=np.arange(ROWS) % 100), "readers": readers}
    said = draft(tables).said
    assert "no match for 90 of 900 rows of loans and 5 of 95 rows of readers" in said
    assert "Not used: readers" in draft(tables, link=re.findall(r"--link (\S+=none)", said)).said


def test_rows_in_the_gaps_of_a_split_are_counted(draft: Drafter, random: Random) -> None:
    """Each of 30 machines has a row on each day of both gaps."""
    project = draft({"machines": panel(random, fails_within(random, 30, 200, 4))})
    (gap,) = re.findall(r"GAP = .*days=(\d+)", (project.folder / "models/y/model.py").read_text())
    assert f"{60 * int(gap)} rows in the gaps" in project.said


def test_all_whole_numbers_read_as_quantities_are_named(draft: Drafter, random: Random) -> None:
    """Long numbers that recur get a warning, unless they are round."""
    kostenstelle = random.choice(random.integers(400_000, 500_000, 40), ROWS)
    table = loans(random, kostenstelle=kostenstelle, salary=random.integers(30, 90, ROWS) * 1000)
    said = draft({"loans": table}).said
    assert "add --id kostenstelle." in said
    assert "Read as quantities: pages, salary." in said
    assert not draft({"loans": table}, ids="kostenstelle").reads("kostenstelle")
