"""``tondo bench startup`` starts its own platform and a bare Ray, and stops both."""

from __future__ import annotations

import pytest

from tondo.app.installation.compose import open_platform
from tondo.examples.bench.registry import run_bench

pytestmark = [pytest.mark.release, pytest.mark.cluster, pytest.mark.timeout(900)]


def test_predictions_and_the_console_work_as_soon_as_up_returns(monkeypatch):
    """The benchmark retries no request."""
    monkeypatch.setattr("tondo.examples.bench.startup._ROUNDS", 1)
    report = run_bench(open_platform(), "startup", 20)
    assert report["values"].pop("prediction_errors") == 0
    assert min([*report["values"].values(), *report["ratios"].values()]) > 0
