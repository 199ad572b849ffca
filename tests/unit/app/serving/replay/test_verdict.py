"""The checks that decide a replay's exit code."""

from __future__ import annotations

import math

import pytest

from tests.support.app.reports import compare_one_city
from tests.support.training.comparisons import build_batch, compare
from tondo.app.errors import Usage
from tondo.app.serving.replay.policy import Limits, judge, parse_limit
from tondo.training.comparison.results import ReplayComparison
from tondo.training.package.answer import Answer


def failures(
    comparison: ReplayComparison | None, limits: Limits | None = None, **counts: int
) -> list[str]:
    counts = {"rows": 100, "reproduced": 99, "unexplained": 0} | counts
    verdict = judge(comparison, limits or Limits(), **counts)
    names = [check["check"] for check in verdict["checks"] if not check["passed"]]
    assert (verdict["passed"], verdict["exit_code"]) == ((False, 1) if names else (True, 0))
    return names


def test_limits_are_inclusive() -> None:
    comparison = compare(build_batch([0.25] * 100, [0.25] * 71 + [0.3] * 22 + [0.75] * 7))
    assert failures(comparison, Limits(parse_limit("29%"), parse_limit("7"), 0.5)) == []
    for changed, decisions, difference in (("28.9%", "6", 0.49), ("0", "0%", 0)):
        limits = Limits(parse_limit(changed), parse_limit(decisions), difference)
        assert failures(comparison, limits) == ["max_changed", "max_decisions", "max_difference"]


@pytest.mark.parametrize("text", ["0.05", "-1", "101%", "nan", ""])
def test_unclear_limits_are_rejected(text: str) -> None:
    with pytest.raises(Usage, match="invalid limit"):
        parse_limit(text)


def test_worse_outcomes_fail_unless_allowed() -> None:
    comparison = compare_one_city()
    assert failures(comparison) == ["outcomes"]
    assert failures(comparison, Limits(allow_worse=True)) == []


def test_unexplained_mismatches_and_failed_predictions_fail() -> None:
    assert failures(None) == []
    assert failures(None, unexplained=1) == ["reproduced"]
    assert failures(compare(build_batch([0, 0], [0, math.nan]))) == ["failed"]


def test_nothing_compared_fails() -> None:
    assert failures(None, rows=0, reproduced=0) == failures(None, reproduced=0) == ["reproduced"]
    assert failures(compare(build_batch([], []))) == ["compared"]
    assert failures(compare(build_batch([math.nan], [0]))) == ["compared"]


def test_a_limit_that_cannot_be_checked_fails() -> None:
    comparison = compare(build_batch([1], [2], answers=[Answer("value")]), tolerance=5)
    assert failures(comparison, Limits(max_decisions=parse_limit("5%"))) == ["max_decisions"]
    assert failures(comparison, Limits(max_difference=0.5)) == ["max_difference"]
    assert failures(None, Limits(parse_limit("5%"))) == ["compared"]
