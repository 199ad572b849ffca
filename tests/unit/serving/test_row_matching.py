"""Requests are matched to the rows that a plain loop finds."""

from __future__ import annotations

from pathlib import Path

import numpy as np
import pyarrow as pa
import pytest

from tests.unit.conftest import times
from tondo.features.online.recomputing.positions import REQUEST_TIME_COLUMN
from tondo.serving.monitoring.row_matching import (
    IS_AMBIGUOUS,
    IS_ELIGIBLE,
    ROW_TIME,
    MatchRule,
    match_rows,
)


@pytest.mark.parametrize("takes_latest", [False, True])
def test_matches_equal_a_loop(tmp_path: Path, takes_latest: bool) -> None:
    """The inputs have null keys, ties and rows exactly at the limits, or are empty."""
    random, sign = np.random.default_rng(0), -1 if takes_latest else 1
    for count in range(40):
        keys, row_keys = (random.choice(["a", "b", None], size) for size in (30, count))
        at, row_times, values = (random.integers(0, 20, size) for size in (30, count, count))
        rule = MatchRule(("key",), count % 4, count % 5, takes_latest)
        requests = pa.table({"key": keys, REQUEST_TIME_COLUMN: times(at)})
        rows = {"key": pa.array(row_keys, pa.string()), ROW_TIME: times(row_times), "value": values}
        rows[IS_ELIGIBLE] = np.ones(count, bool)
        (result,) = match_rows([requests], [pa.table(rows)], [rule], tmp_path)
        for key, time, match in zip(keys, at, result.to_pylist(), strict=True):
            candidates = sorted(
                (-row_time if takes_latest else abs(row_time - time), row_time, sign * value)
                for row_key, row_time, value in zip(row_keys, row_times, values, strict=True)
                if key and key == row_key and -rule.before <= row_time - time <= rule.after
            )
            assert match["value"] == (sign * candidates[0][2] if candidates else None)
            ties = {value for _, row_time, value in candidates if row_time == candidates[0][1]}
            assert match[IS_AMBIGUOUS] == (len(ties) > 1)


def test_a_request_with_an_unknown_id_gets_no_other_row(tmp_path: Path) -> None:
    requests = {
        "key": ["a"] * 3,
        "id": ["declined", "o2", None],
        REQUEST_TIME_COLUMN: times([1] * 3),
    }
    rows = {"key": ["a"], "id": ["o2"], ROW_TIME: times([2]), "value": [7], IS_ELIGIBLE: [True]}
    rules = [MatchRule(("key", "id"), 9, 9, is_final=True), MatchRule(("key",), 9, 9)]
    (result,) = match_rows([pa.table(requests)], [pa.table(rows)], rules, tmp_path)
    assert result["value"].to_pylist() == [None, 7, 7]
