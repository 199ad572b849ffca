"""Generated timelines of faults, failing checks and restarts, against a simple reference."""

from __future__ import annotations

import random
import threading
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.alert_bench import AlertBench
from tests.support.app.control_bench import FAMILY
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.resources import Status, resource_from_definition
from tondo.app.check_failures import Unknown
from tondo.app.errors import Unavailable
from tondo.app.monitoring.alerts.policy.findings import NO_RESULT_YET, Alert, Finding
from tondo.app.monitoring.alerts.policy.outages import ComponentProblems
from tondo.app.monitoring.alerts.service import alerting
from tondo.app.monitoring.alerts.service.background_check import (
    BackgroundCheck,
    CheckTiming,
    refresh,
)
from tondo.features import Source
from tondo.features.durations import HOUR, MINUTE, SECOND
from tondo.features.testing import ManualClock

SOURCE = Source(
    "orders", table="lake.orders", stream="orders", event_time="at", available_at="known",
    schema={"k": str, "at": "time", "known": "time"},
)  # fmt: skip
PARTS = {"store": "store", "door": "door", "disk": "disk", "replicas": "predictors"}
ON_SOURCE = ("stale", "data", "stream")
KINDS = (*PARTS, *ON_SOURCE, "drift")
STEP = 6 * MINUTE
"""Longer than the pause of any check, and than the patience with one that fails."""


class World(AlertBench):
    """``faults`` are the causes that exist, ``blind`` the checks that fail."""

    def __init__(self, folder: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        self.faults, self.blind = set[str](), set[str]()
        monkeypatch.setattr(alerting, "staleness_alerts", self.slow_check("stale"))
        monkeypatch.setattr(alerting, "expectation_alerts", self.slow_check("data"))
        monkeypatch.setattr(alerting, "skew_alerts", lambda platform: ())
        super().__init__(folder)
        self.put("Monitor", "watch", family=FAMILY)
        self.toggle_source()

    def slow_check(self, kind: Any) -> Callable[[Any], Iterator[Finding]]:
        """A check that reads the lake."""

        def check(platform: Any) -> Iterator[Finding]:
            if kind in self.blind:
                raise Unavailable("the lake does not answer")
            if kind in self.faults:
                yield Alert("Source/orders", kind, "it is broken")

        return check

    def toggle_source(self) -> None:
        """Creates the source, or deletes it."""
        stored = self.catalog.find("Source", "orders")
        self.has_source = stored is None
        put = Put(resource_from_definition(SOURCE), 0)
        self.catalog.write([put if stored is None else Delete("Source", "orders", stored.version)])

    def seen(self, kind: str) -> str | Unknown:
        """What the check of a part says."""
        if kind in self.blind:
            return Unknown(why="it timed out")
        return "it is down" if kind in self.faults else ""

    def round(self) -> set[str]:
        """The kinds of the open alerts after a step."""
        detail = dict(self.catalog.get("Monitor", "watch").status.detail)
        detail["problem"] = "it timed out" if "drift" in self.blind else None
        if "drift" not in self.blind:
            detail["alert"] = "amount drifted" if "drift" in self.faults else None
        self.catalog.set_status("Monitor", "watch", Status(1, "Drifted", (), detail))
        stream = self.seen("stream")
        streams = stream if isinstance(stream, Unknown) else {"orders": stream} if stream else {}
        stopped = ComponentProblems(
            streams=streams, **{name: self.seen(k) for k, name in PARTS.items()}
        )
        self.clock.moment += STEP
        self.alerting.record_outages(lambda: stopped)
        return set(self.tick())


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(n, marks=pytest.mark.thorough) for n in range(1, 6))]
)
def test_alerts_follow_their_causes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, seed: int
) -> None:
    """An alert has the state that its check last saw; a check that fails again has its own."""
    world, chance = World(tmp_path, monkeypatch), random.Random(seed).random
    monkeypatch.setattr(alerting, "refresh", lambda *checks: refresh(*checks, wait=MINUTE))
    expected, blind_before, failing = set[str](), set[str](), set[str]()
    for step in range(50):
        world.faults ^= {kind for kind in KINDS if chance() < 0.25}
        world.blind = {k for k in KINDS if chance() < (0.6 if k in world.blind else 0.08)}
        if chance() < 0.1:
            world.toggle_source()
        if is_restarted := chance() < 0.25:
            world.restart(downtime=int(chance() * 10) * HOUR)
        for kind in KINDS:
            is_hidden = kind == "stream" and "store" in world.faults - world.blind
            if kind in ON_SOURCE and not world.has_source:
                expected.discard(kind)
            elif kind in world.blind or (is_hidden and kind in world.faults):
                continue
            else:
                (expected.add if kind in world.faults else expected.discard)(kind)
        # Downtime does not count towards the time that a check has been failing.
        failing = world.blind & (failing if is_restarted else blind_before)
        blind_before = world.blind
        assert world.round() == expected | ({"check"} if failing else set()), step


def test_a_slow_first_check_after_a_restart_ends_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The alert is the same one throughout, and ends only with a result."""
    world, release = World(tmp_path, monkeypatch), threading.Event()
    world.faults = {"stale"}
    assert world.round() == {"stale"}
    monkeypatch.setattr(alerting, "staleness_alerts", lambda platform: release.wait() and [])
    monkeypatch.setattr(alerting, "refresh", lambda *checks: refresh(*checks, wait=0))
    world.restart()
    assert set(world.tick(SECOND)) == set(world.tick(MINUTE)) == {"stale"}
    release.set()
    for thread in threading.enumerate():
        if thread.name == "tondo:check":
            thread.join()
    assert world.tick(SECOND) == {}
    assert len(world.recorded()) == 1


def test_a_check_that_hangs_times_out_and_is_retried() -> None:
    """Its old result is not passed off as current meanwhile."""
    clock, release, calls = ManualClock(0), threading.Event(), list[int]()

    def look() -> int:
        calls.append(number := len(calls) + 1)
        if number == 2:
            release.wait()
        return number

    check = BackgroundCheck(look, clock, CheckTiming(10 * SECOND, MINUTE, timeout=MINUTE))
    results = [check.result]
    for seconds, wait in ((0, MINUTE), (10, SECOND // 5), (60, 0), (10, MINUTE)):
        clock.advance(seconds * SECOND)
        refresh(check, wait=wait)
        results.append(check.result)
    release.set()
    assert results == [
        Unknown(why=NO_RESULT_YET),
        1,
        1,
        Unknown(why="the check did not finish within 1min"),
        3,
    ]
