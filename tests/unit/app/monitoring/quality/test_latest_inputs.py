"""A check that ends now has the requests that the replicas have just counted."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pytest

from tondo.app.installation.compose import open_platform
from tondo.app.monitoring.quality.service import served_rows
from tondo.app.monitoring.quality.service.input_ledger import InputLedger
from tondo.features.durations import DAY, HOUR, SECOND
from tondo.features.testing import ManualClock


@pytest.mark.parametrize(("ended_ago", "rows"), [(0, 10), (HOUR, 3)])
def test_counts_that_arrive_in_the_next_span(tondo, monkeypatch, ended_ago, rows):
    """Asking the replicas takes seconds. A window in the past is not extended."""
    clock = ManualClock(100 * DAY + 12 * HOUR - SECOND)
    platform = replace(open_platform(), clock=clock)
    ledger = InputLedger(platform.home.inputs)
    ledger.add([{"digest": (("amount",), np.array([[3, 0]]))}], clock.now() - 2 * HOUR)

    def collect_input_histograms(_):
        ledger.add([{"digest": (("amount",), np.array([[7, 0]]))}], clock.advance(3 * SECOND))

    monkeypatch.setattr(served_rows, "collect_input_histograms", collect_input_histograms)
    end = clock.now() - ended_ago
    seen, _ = served_rows.input_histograms(platform, "digest", (end - 4 * HOUR, end))
    assert seen.rows == rows
