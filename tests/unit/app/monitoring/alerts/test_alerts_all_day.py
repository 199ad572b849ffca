"""A day of a platform, minute by minute: each fault is told once, and once that it is over."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tondo.app.catalog.changes import Put
from tondo.app.catalog.resources import Status, make
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.alerts.policy.outages import ComponentProblems
from tondo.app.monitoring.alerts.service import alerting, channels
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.features.durations import DAY, MINUTE

FAULTS = {
    "door": (130, 3),
    "replicas": (180, 1),
    "store": (300, 20),
    "disk": (1_200, 120),
    "budget": (540, 10),
    "late": (720, 20),
    "drift": (900, 180),
}
"""When each begins, and how many minutes it lasts."""
SOON = {"budget": 5, "late": 10}
"""In how many minutes it is told, if that is more than one: failures have to add up."""
AFTERWARDS = 70
"""Failures and late answers count for an hour."""
ANOTHER_CAUSE = 960
"""When other columns drift."""


class Day(ControlBench):
    """A platform with one model, on a day with faults, and who hears of them."""

    def __init__(self, folder: Path, seed: int) -> None:
        super().__init__(folder)
        environment = {"TONDO_HOME": str(folder / "home"), "TONDO_ALERTS_WEBHOOK_URL": "http://x"}
        self.platform = Platform(load_settings(environ=environment), self.clock)
        self.alerting = alerting.Alerting(self.platform, self.catalog)
        self.ledger = SloLedger(self.platform.home.levels)
        self.random, self.counts = np.random.default_rng(seed), [0, 0, 0]
        self.heard: list[tuple[int, str, bool]] = []
        self.register()
        self.deploy()
        self.plane.step()
        self.catalog.write([Put(make("Monitor", "watch", {"family": FAMILY}), 0)])
        self.start = self.clock.moment = 100 * DAY
        self.ledger.add({"before": {FAMILY: (30_000_000, 3_000, 90_000)}}, self.start - DAY)

    def goes_on(self, kind: str, minute: int) -> bool:
        """Whether a fault is there."""
        first, length = FAULTS[kind]
        return first <= minute < first + length

    def requests(self, minute: int) -> None:
        """Few at night, many by day; some always fail or are late."""
        count = 20 if minute < 360 else int(self.random.integers(1_000, 2_000))
        failing = 0.3 if self.goes_on("budget", minute) else 0.000_1
        slow = 0.2 if self.goes_on("late", minute) else 0.003
        failed, late = (int(self.random.binomial(count, share)) for share in (failing, slow))
        new = count - failed, failed, min(late, count - failed)
        self.counts = [old + more for old, more in zip(self.counts, new, strict=True)]
        self.ledger.add({"replica": {FAMILY: tuple(self.counts)}}, self.clock.moment)

    def stopped(self, minute: int) -> ComponentProblems:
        """The parts that do not work. Streams need the store."""
        parts = {"door": "door", "replicas": "predictors", "store": "store", "disk": "disk"}
        found = {name: "away" for kind, name in parts.items() if self.goes_on(kind, minute)}
        return replace(
            ComponentProblems(**found), streams={"clicks": "away"} if "store" in found else {}
        )

    def pass_by(self) -> None:
        """Lives through all minutes."""
        for minute in range(DAY // MINUTE):
            self.clock.moment = self.start + minute * MINUTE
            self.requests(minute)
            columns = "amount" if minute < ANOTHER_CAUSE else "amount, age"
            alert = f"{columns} drifted by 0.{minute}" if self.goes_on("drift", minute) else None
            self.catalog.set_status("Monitor", "watch", Status(1, "Drifted", (), {"alert": alert}))
            self.alerting.record_outages(lambda now=minute: self.stopped(now))
            self.alerting()
            self.alerting.delivery.wait()

    def hear(self, _: Any, alert: dict[str, Any], secret_file: str) -> None:
        """Takes an alert as a receiver does."""
        minute = (self.clock.moment - self.start) // MINUTE
        self.heard.append((minute, alert["kind"], "ended" in alert))


@pytest.mark.parametrize("seed", [0, *(pytest.param(n, marks=pytest.mark.release) for n in (1, 2))])
@pytest.mark.thorough
def test_each_fault_of_a_day_is_told_and_resolved(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """Nothing else is, although some requests always fail and some are late."""
    day = Day(tmp_path, seed)
    monkeypatch.setattr(channels, "to_webhook", day.hear)
    day.pass_by()
    for kind, (first, length) in FAULTS.items():
        begun, *others, ended = [(at, over) for at, each, over in day.heard if each == kind]
        assert first <= begun[0] <= first + SOON.get(kind, 0)
        rest = AFTERWARDS if kind in SOON else 0
        assert first + length <= ended[0] <= first + length + rest, kind
        assert (begun[1], ended[1]) == (False, True)
        assert others == ([(ANOTHER_CAUSE, False)] if kind == "drift" else []), kind
    assert {kind for _, kind, _ in day.heard} == set(FAULTS)
