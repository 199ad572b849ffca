"""A row that several files of a table have counts once, and rows that only look alike all count."""

from __future__ import annotations

from typing import Any

import pandas as pd
import pytest

from tests.support.training.drafting.overlaps import Random, exports, shop, stored
from tests.support.training.drafting.prepare_script import check_prepare_script
from tests.support.training.drafting.structure import ROWS, Drafter, days, draft, random

__all__ = ["draft", "random"]


@pytest.mark.thorough
@pytest.mark.parametrize("cut", ["overlapping", "cumulative"])
def test_overlapping_files_give_the_project_of_the_whole_tables(
    draft: Drafter, random: Random, cut: str
) -> None:
    """The script drops the same rows."""
    tables = shop(random)
    tables["order_items"].insert(0, "order_item_id", range(len(tables["order_items"])))
    project = draft(exports(tables, cut), time="lent_at")
    assert len(check_prepare_script(project.folder)) == len(tables)
    for name in ("orders", "customers", "visits"):
        assert stored(project, name)["customer_id"].tolist() == [*tables[name]["customer_id"]]
    totals = tables["order_items"].groupby("order_id")["quantity"].sum()
    assert stored(project, "order_items_summary")["quantity_sum"].tolist() == totals.tolist()


def test_files_that_do_not_overlap_are_left_alone(draft: Drafter, random: Random) -> None:
    """Nothing is said about copies."""
    project = draft(exports(shop(random), "apart"))
    assert "repeats" not in project.said
    assert check_prepare_script(project.folder) == {"order_items_summary"}


@pytest.mark.parametrize("kind", ["few values", "series", "panel"])
def test_rows_that_are_equal_by_chance_all_count(draft: Drafter, random: Random, kind: str) -> None:
    """Such as the sales of two shops on one day."""

    def part(month: int) -> dict[str, Any]:
        keys = {
            "few values": {},
            "series": {"day": days(range(300))},
            "panel": {"customer_id": range(300), "month": days([30 * month] * 300)},
        }[kind]
        return {**keys, "size": random.integers(0, 3, 300), "y": random.random(300) < 0.2}

    assert "repeats" not in draft({f"sales_{n}": part(n) for n in (1, 2, 3)}).said


def test_equal_rows_without_an_id_or_time_need_an_option(draft: Drafter, random: Random) -> None:

    rows = pd.DataFrame({"size": random.random(ROWS), "y": random.random(ROWS) < 0.4})
    files = exports({"parts": rows}, "overlapping")
    assert "90 duplicate rows, which all count" in draft(files).said
    assert len(stored(draft(files, duplicates="parts=drop"), "parts")) == ROWS


@pytest.mark.thorough
def test_the_last_file_has_the_valid_row_of_an_id(draft: Drafter, random: Random) -> None:

    files = exports({n: t for n, t in shop(random).items() if n != "visits"}, "overlapping")
    files["orders_2025-02"].loc[280, "pages"] = 1
    files["customers_2025-02"].loc[31, "age"] = 99
    project = draft(files)
    assert "orders repeats 90 rows from earlier files" in project.said
    assert stored(project, "customers").query("customer_id == 31")["age"].tolist() == [99]

    assert stored(project, "orders").query("order_id == 280")["pages"].tolist() == [1]
    assert len(stored(project, "orders")) == ROWS
    check_prepare_script(project.folder)


def test_an_empty_file_and_row_numbers_do_not_hide_copies(draft: Drafter, random: Random) -> None:
    """Each export numbers its own rows, and one month has none."""
    files = exports({"orders": shop(random)["orders"]}, "overlapping")
    files["orders_2025-04"] = files["orders_2025-03"][:0]
    project = draft({name: rows.assign(row=range(len(rows))) for name, rows in files.items()})
    assert len(stored(project, "orders")) == ROWS
    check_prepare_script(project.folder)
