"""``init --data`` gives the true reason for whatever it leaves out or merges."""

from __future__ import annotations

from typing import Any

import numpy as np
import pytest

from tests.unit.test_app_draft_structure import ROWS, Drafter, days, draft, loans, random

__all__ = ["draft", "random"]
Random = np.random.Generator


@pytest.mark.parametrize("is_timed", [True, False])
def test_skipped_columns_of_linked_tables_are_named(
    draft: Drafter, random: Random, is_timed: bool
) -> None:
    """The options in the hints work."""
    fees: dict[str, Any] = {
        "fee_id": range(ROWS),
        "reader_id": random.integers(0, 90, ROWS),
        "instalment_number": random.integers(1, 60, ROWS),
        "currency": "EUR",
        "remark": [f"text {n % 300}" for n in range(ROWS)],
        "approved_by": random.integers(200, 240, ROWS),
    }
    if is_timed:
        fees["paid_at"] = days(random.uniform(0, 240, ROWS))
    tables = {"loans": loans(random, reader_id=random.integers(0, 90, ROWS)), "fees": fees}
    said = draft(tables).said
    left_out = {name for name in fees if f"Left out: fees.{name}," in said}
    assert left_out == {"fee_id", "instalment_number", "currency", "remark"}
    assert "add --keep fees.instalment_number" in said
    assert "add --id fees.approved_by" in said
    project = draft(tables, keep="fees.instalment_number", ids="fees.approved_by")
    assert "instalment_number_mean" in project.definitions
    assert "approved_by_mean" not in project.definitions


def test_rows_that_are_equal_by_chance_are_mentioned(draft: Drafter, random: Random) -> None:
    """They all count."""
    said = draft({"votes": {name: random.integers(0, 2, ROWS) for name in "aby"}}).said
    assert "892 rows that equal an earlier one, which may be chance. All count" in said
