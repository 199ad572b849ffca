"""The benchmark of breadth forgets no operation, and ranks by the distance to each target."""

from collections import Counter

import pytest

from tondo.app.api.registry import all_operations
from tondo.examples.bench.breadth import ALL_CASES, MORE_ROWS, MORE_VIEWS, USUAL, compare
from tondo.examples.bench.breadth.cases import CASES, NOT_TIMED


def test_every_operation_is_timed_or_says_why_not():
    timed = Counter(name.split()[0] for name in ALL_CASES)
    others = Counter(name for names in NOT_TIMED.values() for name in names.split())
    operations = Counter(operation.name for _, operation in all_operations())
    assert not operations - timed - others, "Add a case to examples/bench/breadth/cases.py."
    assert timed.keys() ^ others.keys() == operations.keys()


def test_ratios_are_divided_by_their_targets():
    timings = {
        USUAL: {"status": {"command": 2}, "plan": {"open": 12, "baseline": 2}, "join": {"open": 1}},
        MORE_VIEWS: {"status": {"command": 6}, "plan": {"open": 60, "baseline": 20}},
        MORE_ROWS: {"join": {"open": 30}},
    }
    assert dict(compare(timings, CASES)) == pytest.approx(
        {
            "plan, open, usual ÷ baseline (target 3)": 2,
            "status, command, ten times the views ÷ usual (target 1.5)": 2,
            "plan, open, ten times the views ÷ usual (target 10)": 0.5,
            "plan, open, ten times the views ÷ baseline (target 3)": 1,
            "join, open, ten times the rows ÷ usual (target 10)": 3,
        }
    )
