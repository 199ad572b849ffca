"""Deployed models are watched without anybody asking for it."""

from __future__ import annotations

from pathlib import Path

from tests.conftest import Tondo
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.monitoring.alerts.service.data_alerts import skew_alerts
from tondo.app.monitoring.quality.service.regular_checks import PeriodicChecks
from tondo.app.monitoring.quality.service.served_check import save_check
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.features.durations import DAY
from tondo.features.testing import ManualClock

OWN = "fraud.served"
WATCH = """apiVersion: tondo/v1
kind: Monitor
metadata: {name: watch}
spec: {family: shop.fraud}
"""


def looked(platform: Platform, started: list[str]) -> list[str]:
    """The monitors after a look, which notes what it starts to check."""
    with platform.catalog_writer("a test") as catalog:
        PeriodicChecks(platform, catalog, lambda service: started.append(service) is None)()
        return [stored.resource.name for stored in catalog.list("Monitor")]


def test_each_deployed_model_has_a_monitor(applied: Path, tondo: Tondo) -> None:
    """Until its project declares one; projects do not delete it, and it keeps nothing."""
    platform = open_platform()
    assert looked(platform, []) == looked(platform, []) == [OWN]
    assert tondo("diff", applied).code == 0
    (applied / "watch.yaml").write_text(WATCH)
    assert tondo("apply", applied, "--yes").code == 0
    assert looked(platform, []) == ["watch"]
    (applied / "watch.yaml").unlink()
    assert tondo("apply", applied, "--yes").code == 0
    assert looked(platform, []) == [OWN]
    assert tondo("delete", "Deployment/fraud", "--yes").code == 0
    assert tondo("delete", "ModelFamily/shop.fraud", "--yes").code == 0
    assert looked(platform, []) == []


def test_served_features_are_checked_every_day(applied: Path) -> None:
    """Where there were requests; wrong ones raise an alert until a check finds none."""
    platform, started = open_platform(), list[str]()
    clock = ManualClock(platform.clock.now())
    platform = Platform(platform.settings, clock)
    clock.advance(2 * DAY)
    looked(platform, started)
    assert started == []
    SloLedger(platform.home.levels).add({"a": {"shop.fraud": (100, 0, 0)}}, clock.now())
    looked(platform, started)
    assert started == ["fraud"]
    save_check(platform.home, platform.clock, "fraud", 1_000, 3)
    looked(platform, started)
    assert started == ["fraud"]
    (alert,) = skew_alerts(platform)
    assert (alert.resource, alert.text) == (
        "FeatureService/fraud",
        "3 of 1,000 served features were wrong",
    )
    clock.advance(DAY)
    SloLedger(platform.home.levels).add({"a": {"shop.fraud": (200, 0, 0)}}, clock.now())
    looked(platform, started)
    assert started == ["fraud"] * 2
    save_check(platform.home, platform.clock, "fraud", 1_000, 0)
    assert list(skew_alerts(platform)) == []
