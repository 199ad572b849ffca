"""Descriptions of derived sources."""

from __future__ import annotations

import tondo.features as f
from tondo.app.catalog.derivations import describe_derivation


def test_description_has_every_option() -> None:
    lines = f.Source("lines", table="lake.lines", event_time="at")
    query = f.Select(
        "FROM lines", inputs=[lines], lookback=f.days(1), time_limit=f.hours(2), memory=4e9
    )
    assert describe_derivation(query) == {
        "inputs": {"lines": "lines"},
        "sql": "FROM lines",
        "lookback": "1d",
        "timeLimit": "2h",
        "memory": 4_000_000_000,
    }
