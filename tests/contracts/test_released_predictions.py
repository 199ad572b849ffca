"""Generated models give the responses and logged rows that they gave at 42fbecf5."""

import json

import pytest

from tests.released.predictions import CASES, digest, run
from tests.support.paths import ROOT


@pytest.mark.thorough
def test_responses_and_logged_rows_are_unchanged():
    recorded = json.loads((ROOT / "tests/released/predictions-v4.json").read_text())
    results = [*map(run, range(CASES))]
    assert [" ".join(map(digest, each)) for each in results] == recorded
    assert {row["degradation"] for _, rows in results for row in rows} >= {0, 1, 2}
