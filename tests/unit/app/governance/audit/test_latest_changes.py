"""The latest changes on the console's home page, which come from three logs."""

from __future__ import annotations

from dataclasses import replace

import pytest

from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Status, make
from tondo.app.governance.audit.service import log
from tondo.app.installation.audit_log.record import record_change
from tondo.app.installation.compose import open_platform
from tondo.features.durations import SECOND
from tondo.features.testing import ManualClock


@pytest.mark.parametrize("phases", [0, 5, 7, 70])
def test_old_key_changes_do_not_displace_newer_decisions(phases: int) -> None:
    """However many changes of phase have followed the decision in the catalog."""
    clock = ManualClock()
    platform = replace(open_platform(), clock=clock)
    for name in "abcd":
        clock.advance(SECOND)
        record_change(platform, "Key", name, "grant")
    with platform.catalog_writer("a test") as catalog:
        clock.advance(SECOND)
        catalog.write([Put(make("Project", "shop", {}), 0)])
        for number in range(phases):
            clock.advance(SECOND)
            catalog.set_status("Project", "shop", Status(1, f"Phase{number}"))
    rows = log.latest_changes(platform, 3, lambda row: True)
    assert [row["subject"] for row in rows] == ["Project/shop", "Key/d", "Key/c"]


def test_only_the_end_of_a_long_log_is_read(monkeypatch: pytest.MonkeyPatch) -> None:
    """The page is refreshed every few seconds, and the log only grows."""
    platform = open_platform()
    for name in "abcd":
        record_change(platform, "Key", name, "grant")
    monkeypatch.setattr(log, "_RECENT_BYTES", 1)
    assert [row["subject"] for row in log.latest_changes(platform, 3, lambda row: True)] == [
        "Key/d"
    ]
