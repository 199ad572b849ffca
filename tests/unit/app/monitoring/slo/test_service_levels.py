"""Service levels are measured, and an error budget that is spent has consequences."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.unit.conftest import PROJECT
from tondo.app.client.opening import open as tondo_at
from tondo.app.installation.compose import open_platform
from tondo.app.installation.home import Home
from tondo.app.monitoring.alerts.service.data_alerts import staleness_alerts
from tondo.app.monitoring.slo.policy.service_levels import (
    RECENT_WINDOW,
    SLO_WINDOW,
    SloCounts,
    budget_usage,
    is_budget_exhausted,
)
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.system.clock import SystemClock

NOW = 1_800_000_000_000_000 // HOUR * HOUR


@pytest.fixture
def ledger(tmp_path: Path) -> SloLedger:
    return SloLedger(tmp_path / "levels.db")


def test_the_ledger_adds_what_is_new(tmp_path: Path, ledger: SloLedger) -> None:
    """Replicas count since their start; neither theirs nor the control loop's restart matters."""
    ledger.add({"a": {"fraud": (10, 1, 2)}, "b": {"fraud": (5, 0, 0), "eta": (1, 0, 0)}}, NOW)
    ledger = SloLedger(tmp_path / "levels.db")
    ledger.add({"a": {"fraud": (12, 2, 2)}, "c": {"fraud": (1, 0, 1)}}, NOW + MINUTE)
    assert ledger.counts_since(NOW) == {"fraud": SloCounts(18, 2, 3), "eta": SloCounts(1, 0, 0)}


def test_the_ledger_merges_and_forgets_old_rows(ledger: SloLedger) -> None:
    """The sums stay the same for 90 days, also of a replica that counts on."""
    for number in range(1, 25):
        ledger.add({"a": {"fraud": (number, 0, 0)}}, NOW + number * 5 * MINUTE)
    ledger.add({"a": {"fraud": (25, 0, 0)}}, NOW + 3 * DAY)
    assert ledger.counts_since(NOW) == {"fraud": SloCounts(25, 0, 0)}
    assert ledger.counts_since(NOW + HOUR) == {"fraud": SloCounts(14, 0, 0)}
    ledger.add({"a": {"fraud": (26, 0, 0)}}, NOW + 91 * DAY)
    assert ledger.counts_since(0) == {"fraud": SloCounts(2, 0, 0)}


def test_what_is_added_up_follows(ledger: SloLedger) -> None:
    """The sums of an hour and of a month are those of all rows, whoever has written last."""
    for number in range(1, 100):
        now = NOW + number * 7 * MINUTE
        ledger.add({"a": {"fraud": (number, 0, 0)}}, now)
        for length, step in ((RECENT_WINDOW, 5 * MINUTE), (SLO_WINDOW, HOUR)):
            (found,) = ledger.recent_counts(length, now).values()
            least, most = (
                ledger.counts_since(now - back)["fraud"] for back in (length, length + step)
            )
            assert least.answered <= found.answered <= most.answered
    assert ledger.recent_counts(RECENT_WINDOW, now + DAY) == {}


def test_nothing_is_measured_before_the_first_request(ledger: SloLedger) -> None:
    """Reading creates no file."""
    assert ledger.counts_since(0) == {}


@pytest.mark.parametrize(
    ("counts", "availability", "share"),
    [
        (SloCounts(99_950, 50), 0.999, 0.5),
        (SloCounts(99_800, 200), 0.999, 2.0),
        (SloCounts(10, 0), 0.999, 0.0),
        (SloCounts(10, 1), 0.999, None),
        (SloCounts(0, 10), 0.999, 1_000.0),
        (SloCounts(), 0.999, None),
        (SloCounts(1_000, 20), 1.0, 20.0),
    ],
)
def test_a_budget_is_a_share_of_the_requests(
    counts: SloCounts, availability: float, share: float | None
) -> None:
    """A few failures among few requests are not judged, but an outage is."""
    found = budget_usage(counts, availability)
    assert found == (None if share is None else pytest.approx(share))
    assert is_budget_exhausted(counts, availability) == (share is not None and share >= 1)


def test_the_report_says_what_was_promised_and_measured(
    tondo: Any, applied: Path, tondo_home: Path
) -> None:
    """For each deployment, also in Python; without traffic or events it does not guess."""
    (quiet,) = tondo("slo", "-o", "json").data
    assert (quiet["budgetLeft"], quiet["burnRate"], quiet["month"]["availability"]) == (None,) * 3
    assert quiet["freshness"] == [{"source": "payments", "newest": None, "stale": True}]
    now = SystemClock().now()
    ledger = SloLedger(Home(tondo_home).levels)
    ledger.add({"a": {"shop.fraud": (29_985, 15, 300)}}, now - 2 * DAY)
    (row,) = tondo_at(tondo_home).slo("shop")
    assert (row["deployment"], row["project"], row["tier"]) == ("fraud", "shop", 2)
    assert row["promised"] == {"availability": 0.999, "p99Ms": 50.0, "freshness": "5min"}
    assert row["month"]["availability"] == pytest.approx(0.9995)
    assert (row["budgetLeft"], row["burnRate"]) == (pytest.approx(0.5), None)
    ledger.add({"a": {"shop.fraud": (39_985, 55, 300)}}, now)
    (row,) = tondo("slo", "-o", "json").data
    assert (row["budgetLeft"], round(row["burnRate"], 2)) == (0.0, 3.98)
    assert "spent" in tondo("slo").out
    assert tondo("slo", "shpo").code == 1


def test_overdue_events_raise_an_alert(tondo: Any, shop: Path) -> None:
    """Once for a source, if its project has chosen a promise; a table may be loaded by the day."""
    assert tondo("apply", shop, "--yes").code == 0
    assert list(staleness_alerts(open_platform())) == []
    (shop / "project.yaml").write_text(PROJECT.replace("{tier: 2}", "{slo: {freshness: 1h}}"))
    assert tondo("apply", shop, "--yes").code == 0
    (alert,) = staleness_alerts(open_platform())
    assert (alert.resource, alert.kind) == ("Source/payments", "stale")
    assert alert.text == "no events for more than 1h (freshness SLO of shop)"
