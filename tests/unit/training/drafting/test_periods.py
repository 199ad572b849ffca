"""Linked rows that have a start and an end do not reveal the future."""

from __future__ import annotations

import numpy as np
import pandas as pd
import pytest

from tests.support.training.drafting.prepare_script import check_prepare_script
from tests.support.training.drafting.structure import ROWS, Drafter, draft, loans, random

__all__ = ["draft", "random"]
Random = np.random.Generator


@pytest.mark.thorough
@pytest.mark.parametrize("end", ["closed_at", "updated_at", "rated_at"])
@pytest.mark.parametrize("readers", [400, ROWS])
def test_values_written_at_the_end_are_left_out(
    draft: Drafter, random: Random, end: str, readers: int
) -> None:
    """With several tickets for each reader, or with one."""
    main = loans(random, reader_id=random.permutation(ROWS) % readers)
    tickets = {
        "reader_id": main["reader_id"],
        "opened_at": main["lent_at"] - pd.Timedelta(days=2),
        end: main["lent_at"] + pd.Timedelta(days=6),
        "rating": random.normal(size=ROWS) - main["y"],
        "length": random.normal(size=ROWS),
    }
    tables = {"loans": main, "tickets": tickets}
    project = draft(tables)
    assert project.reads("length")
    assert not project.reads("rating")
    assert "add --keep tickets.rating" in project.said
    assert draft(tables, keep="tickets.rating").reads("rating")
    if readers < ROWS:
        assert "tickets were final as of opened_at" in project.said


@pytest.mark.sampled
@pytest.mark.parametrize("last", [None, "2025-12-01", "9999-12-31"])
@pytest.mark.parametrize("names", [("valid_from", "valid_to"), ("start_date", "end_date")])
def test_a_blank_start_means_since_always(
    draft: Drafter, random: Random, last: str | None, names: tuple[str, str]
) -> None:
    """However the last period ends."""
    plans = {
        "reader_id": np.repeat(range(90), 2),
        "plan": random.choice(list("xyz"), 180),
        names[0]: [None, "2025-06-01"] * 90,
        names[1]: ["2025-05-31", last] * 90,
    }
    project = draft(
        {"loans": loans(random, reader_id=random.integers(0, 90, ROWS)), "plans": plans}
    )
    assert f"plan of each reader_id from plans, as of {names[0]}." in project.said
    assert "its features are empty" not in project.said
    if last is None:
        check_prepare_script(project.folder)
        project.load()
