"""Drift of a feature that was always missing in training."""

from __future__ import annotations

import pytest

from tondo.serving.monitoring.drift import Histogram, check


@pytest.mark.parametrize(("present", "is_drifted"), [(0, False), (5, False), (60, True)])
def test_values_in_an_empty_column_are_drift(present: int, is_drifted: bool) -> None:
    """They count from the same share as other values that training never had."""
    window = Histogram((), (present,), 2_000 - present)
    report = check({"coupon": Histogram((), (0,), 5_000)}, {"coupon": window})
    assert bool(report.drifted) == is_drifted
