"""Downtime of the front door counts against availability, and unhealthy never looks healthy."""

from __future__ import annotations

import sqlite3
from collections import Counter
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random
from typing import Any

import pytest
from starlette.testclient import TestClient

from tests.support.app.downtime import MODEL, door
from tondo.app.api.application import build_app
from tondo.app.api.console.rendering import CONSOLE_PATH
from tondo.app.catalog.changes import Put
from tondo.app.catalog.deployment_status import (
    RolloutProgress,
    VersionCandidate,
    status_from_progress,
)
from tondo.app.catalog.platform_parts import PREDICTORS
from tondo.app.catalog.resources import make
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.monitoring.alerts.policy.findings import Alert
from tondo.app.monitoring.alerts.service.alert_store import AlertStore
from tondo.app.monitoring.alerts.service.check_ledger import CheckLedger
from tondo.app.monitoring.diagnostics.commands.top_page import render_plain
from tondo.app.monitoring.diagnostics.service.service_levels import service_levels
from tondo.app.monitoring.slo.policy.downtime import find_downtime
from tondo.app.monitoring.slo.policy.service_levels import (
    RECENT_WINDOW,
    SLO_WINDOW,
    SloCounts,
    SloWindowStats,
    format_percent,
)
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.features.durations import DAY, HOUR, MINUTE, SECOND
from tondo.features.testing import ManualClock
from tondo.serving.front_door.report import Report
from tondo.training.gallery import ModelVersion

START = 1_800_000_000_000_000 // DAY * DAY


@pytest.mark.parametrize("seed", range(50))
def test_downtime_equals_a_count_of_single_moments(seed: int) -> None:
    """For random front doors that start, fail and leave at different times."""
    random = Random(seed)
    reports = []
    for number in range(random.randint(1, 3)):
        *times, at = sorted(random.sample(range(60), 2 * random.randint(0, 3) + 1))
        reports.append(Report(str(number), at, list(zip(times[::2], times[1::2], strict=True)), {}))
    expected = {}
    for time in range(10, 50):
        existing = [each for each in reports if each.up and each.up[0][0] <= time < each.at]
        up = [each for each in existing if any(a <= time < b for a, b in each.up)]
        expected[time] = 1 - len(up) / len(existing) if existing else 1
    shares = dict.fromkeys(expected, 0.0)
    for start, end, share in find_downtime(reports, 10, 50):
        shares |= dict.fromkeys(range(start, end), share)
    assert shares == pytest.approx(expected)


@pytest.mark.parametrize("seed", range(3))
def test_each_request_counts_once_however_reports_are_read(tmp_path: Path, seed: int) -> None:
    """Reports are read twice, skipped, out of order, and by a restarted control actor."""
    random, totals = Random(seed), {name: Counter[str]() for name in "ab"}
    ledger, history = SloLedger(tmp_path / "levels.db"), []
    for step in range(1, 30):
        now = START + step * 10 * MINUTE
        for counts in totals.values():
            counts.update(answered=random.randrange(100), failed=random.randrange(3))
        history.append([door(name, START, now, **counts) for name, counts in totals.items()])
        if random.random() < 0.2:
            ledger = SloLedger(tmp_path / "levels.db")
        ledger.observe(random.choice(history[-3:]), now)
    ledger.observe(history[-1], now)
    assert ledger.recent_counts(SLO_WINDOW, now) == {
        MODEL: SloCounts(**(totals["a"] + totals["b"]))
    }
    assert ledger.coverage(now).downtime == []


class Shop:
    """The shop's platform on a manual clock; it is running until ``is_running`` is false."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.is_running = True
        platform = open_platform()
        self.clock = ManualClock(platform.clock.now() // HOUR * HOUR + DAY)
        self.start = self.clock.now()
        self.platform = replace(platform, clock=self.clock)
        self.ledger = SloLedger(platform.home.levels)
        with platform.catalog_writer("a test") as catalog:
            steady = RolloutProgress(phase="Steady", serving=VersionCandidate(1, "a"))
            before = catalog.get("Deployment", "fraud").status
            catalog.set_status(
                "Deployment", "fraud", status_from_progress(steady, self.start, before)
            )
        monkeypatch.setattr(Platform, "cluster", lambda _: object() if self.is_running else None)

    def serve(self, name: str, length: int, answered: int, failed: int = 0) -> None:
        """Lets a new front door run for a time."""
        first = self.clock.now()
        self.clock.advance(length)
        self.ledger.observe(
            [door(name, first, self.clock.now(), answered, failed)], self.clock.now()
        )

    def slo(self) -> dict[str, Any]:
        return service_levels(self.platform, has_freshness=False)[0]


@pytest.fixture
def served(applied: Path, monkeypatch: pytest.MonkeyPatch) -> Shop:
    return Shop(monkeypatch)


def test_downtime_counts_the_same_during_and_after_it(served: Shop) -> None:
    """94 seconds at 10 requests per second are 940 estimated failures."""
    served.serve("first", 10 * MINUTE, answered=6_000)
    assert served.slo()["hour"]["availability"] == 1
    served.is_running = False
    served.clock.advance(94 * SECOND)
    during = served.slo()
    assert during["state"] == "down"
    served.is_running = True
    served.serve("second", 10 * SECOND, answered=100)
    after = served.slo()
    for period in (during["hour"], during["month"], after["hour"], after["month"]):
        assert (period["failed"], period["estimated"], period["downSeconds"]) == (940, 940, 94)
    assert after["hour"]["availability"] == pytest.approx(6_100 / 7_040)
    assert (after["state"], after["budgetLeft"]) == ("ok", 0)


def test_a_long_outage_is_spread_over_its_time(served: Shop) -> None:
    """The last hour gets only an hour's failures."""
    served.serve("first", MINUTE, answered=60)
    served.clock.advance(3 * DAY)
    served.serve("second", MINUTE, answered=60)
    row = served.slo()
    assert row["month"]["estimated"] == row["month"]["failed"] == 3 * DAY // SECOND
    assert row["hour"]["estimated"] == row["hour"]["failed"] == pytest.approx(3_600, abs=300)


def test_a_door_that_stays_down_keeps_the_rate_from_before(served: Shop) -> None:
    """The absence of requests during the outage does not lower the estimate."""
    served.serve("first", MINUTE, answered=600)
    report = door("first", served.start, served.clock.now(), 600)
    for _ in range(10):
        served.clock.advance(30 * SECOND)
        served.ledger.observe([replace(report, at=served.clock.now())], served.clock.now())
    row = served.slo()
    assert (row["state"], row["hour"]["estimated"]) == ("down", 3_000)
    assert len(served.ledger.coverage(served.clock.now()).downtime) == 1


def test_rare_requests_do_not_hide_downtime(served: Shop) -> None:
    """Without a rate, the availability falls by the share of time."""
    served.serve("first", MINUTE, answered=1)
    served.serve("second", 5 * MINUTE, answered=0)
    served.clock.advance(6 * MINUTE)
    served.serve("third", MINUTE, answered=0)
    row = served.slo()
    assert (row["hour"]["failed"], row["hour"]["availability"]) == (0, pytest.approx(0.9))
    assert (row["budgetLeft"], row["burnRate"]) == (None, None)


@pytest.mark.parametrize("seed", range(5))
def test_the_budget_never_contradicts_the_availability(seed: int) -> None:
    """Whenever both are known, the budget is exceeded exactly if the promise is broken."""
    random, known = Random(seed), 0
    for _ in range(500):
        answered, failed, estimated = (random.choice([0, 3, 70, 900_001]) for _ in range(3))
        downtime = random.choice([0, SECOND, HOUR, DAY])
        estimated *= bool(downtime)
        period = SloWindowStats(
            SloCounts(answered, failed + estimated), SLO_WINDOW, estimated, downtime
        )
        promised = random.choice([0.99, 0.999, 0.9999])
        if (used := period.spent(promised)) is not None:
            known += 1
            assert (used > 1) == (period.availability < promised), period
    assert known > 250


def test_downtime_before_a_deployment_is_not_its_own(served: Shop) -> None:
    """A chain that is created after an outage has its own row, with no downtime."""
    served.serve("first", MINUTE, answered=60)
    served.clock.advance(MINUTE)
    served.serve("second", MINUTE, answered=60)
    with served.platform.catalog_writer("a test") as catalog:
        spec = {"parts": [{"name": name, "model": MODEL} for name in "ab"]}
        catalog.write([Put(make("Chain", "both", spec, project="shop"), 0)])
    served.ledger.add({"replica": {"both": (5, 0, 0)}}, served.clock.now())
    old, new = service_levels(served.platform)
    assert old["hour"]["downSeconds"] == 60
    assert (new["kind"], new["hour"]["downSeconds"], new["hour"]["availability"]) == ("Chain", 0, 1)


def test_time_that_nobody_has_observed_is_unknown(served: Shop) -> None:
    """The control actor is gone, but the front door works; its counts arrive later."""
    served.serve("first", MINUTE, answered=600)
    served.clock.advance(5 * MINUTE)
    row = served.slo()
    assert (row["state"], row["hour"]["unobservedSeconds"]) == ("unknown", 300)
    assert row["hour"]["availability"] is row["month"]["availability"] is None
    now = served.clock.now()
    served.ledger.observe([door("first", served.start, now, 3_600)], now)
    assert served.slo()["hour"]["availability"] == 1
    assert served.ledger.recent_counts(RECENT_WINDOW, now) == {MODEL: SloCounts(3_600)}


def test_the_table_shows_downtime_apart(applied: Path, tondo: Any) -> None:
    """While the platform is down, with a note that the failures are estimates."""
    platform = open_platform()
    now = platform.clock.now()
    SloLedger(platform.home.levels).observe([door("a", now - MINUTE, now, 10**9)], now)
    ran = tondo("slo")
    assert "DOWNTIME" in ran.out
    assert "ESTIMATED FAILURES" in ran.out
    assert "100.000%" not in ran.out
    assert "estimated from each model's request rate" in ran.err


def test_only_a_perfect_share_is_shown_as_100_percent() -> None:
    """Rounding never hides a failure."""
    assert [format_percent(share) for share in (1, 1 - 1e-9, 0.9999)] == [
        "100.000%",
        "99.999%",
        "99.990%",
    ]


@pytest.mark.sampled
@pytest.mark.parametrize("trouble", ["", "failing", "at risk", "unknown", "down"])
def test_a_steady_deployment_is_green_only_if_it_is_healthy(served: Shop, trouble: str) -> None:
    """For a member of the project, on every page of the console and in ``tondo top``."""
    platform = served.platform
    with platform.gallery_writer("a test") as gallery:
        gallery.create(ModelVersion(MODEL, "0" * 64, "fraud"))
    served.serve("first", HOUR, answered=10**7)
    served.serve("second", 2 * MINUTE, answered=100, failed=5 if trouble == "failing" else 0)
    if trouble == "at risk":
        alert = Alert(PREDICTORS, "replicas", "no replica")
        AlertStore(platform.home.alerts).note([alert], served.clock.now(), deliver=False)
    served.clock.advance(2 * MINUTE if trouble == "unknown" else 0)
    served.is_running = trouble != "down"
    CheckLedger(platform.home.alert_checks, lambda _: True).save(checked_at=served.clock.now())
    key = platform.keys().create("ann", role="viewer", projects=["shop"])
    with TestClient(build_app(platform), headers={"Origin": "http://testserver"}) as browser:
        home = browser.post(f"{CONSOLE_PATH}/sign-in", data={"key": key}).text
        pages = [browser.get(f"{CONSOLE_PATH}/deployments{path}").text for path in ("", "/fraud")]
    assert ("All is well" in home) == ('class="budget"' in home) == (not trouble)
    for page in pages:
        assert ('class="badge good"' in page) == (not trouble)
        assert f">{trouble.capitalize() or 'Steady'}<" in page
    look = {"at": "2027-01-15T08:00:00Z", "needed": [], "streams": []}
    look["deployments"] = [served.slo() | {"traffic": None}]
    top = render_plain(look, look)
    assert ("All is well" in top) == (not trouble)
    assert top.endswith(trouble)


def test_a_ledger_of_an_earlier_release_keeps_its_counts(served: Shop) -> None:
    """The time before the first front door's report is not downtime."""
    path, at = served.platform.home.levels, served.start - DAY
    path.unlink(missing_ok=True)
    with closing(sqlite3.connect(path)) as db, db:
        columns = "at INTEGER, model TEXT, answered INTEGER, failed INTEGER, late INTEGER"
        db.execute(f"CREATE TABLE spans ({columns}, PRIMARY KEY (model, at)) WITHOUT ROWID")
        db.execute("INSERT INTO spans VALUES (?, ?, 900, 1, 9)", (at, MODEL))
    served.serve("first", MINUTE, answered=99)
    month = served.slo()["month"]
    assert [month[key] for key in ("requests", "failed", "late", "downSeconds")] == [1_000, 1, 9, 0]
