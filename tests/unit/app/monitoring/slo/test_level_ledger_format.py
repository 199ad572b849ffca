"""A ledger of service levels in format 1 keeps its counts."""

from __future__ import annotations

import sqlite3
from contextlib import closing

from tests.conftest import ROOT
from tondo.app.monitoring.slo.policy.service_levels import SLO_WINDOW, SloCounts
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.features.durations import DAY, SECOND
from tondo.serving.front_door.report import Report

WRITTEN_AT = 100 * DAY


def test_format_1_is_read_and_continued(tmp_path):
    """The time before the first report of a front door is not taken for downtime."""
    path, now = tmp_path / "levels.db", WRITTEN_AT + DAY
    with closing(sqlite3.connect(path)) as db:
        db.executescript((ROOT / "tests" / "released" / "levels-v1.sql").read_text())
    ledger = SloLedger(path)
    assert ledger.recent_counts(SLO_WINDOW, now) == {"fraud": SloCounts(1_000, 12, 5)}
    ledger.observe([Report("door", now, [(now - SECOND, now)], {"fraud": (7, 1, 0)})], now)
    assert ledger.recent_counts(SLO_WINDOW, now) == {"fraud": SloCounts(1_007, 13, 5)}
    assert ledger.coverage(now, has_rates=False).downtime == []
    with closing(sqlite3.connect(path)) as db:
        assert db.execute("PRAGMA user_version").fetchone() == (2,)
