"""An alert is open exactly while its cause lasts."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.app.alert_bench import AlertBench
from tests.support.app.control_bench import FAMILY
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.deployment_status import ValidationVerdict, VersionCandidate
from tondo.app.catalog.platform_parts import CHECKS
from tondo.app.catalog.resources import Status, StatusCondition, make
from tondo.app.catalog.run_status import build_run_status, save_run
from tondo.app.check_failures import Unknown
from tondo.app.errors import DamagedData, Unavailable
from tondo.app.installation.compose import Platform, open_platform
from tondo.app.installation.jobs.outcomes import JobOutcome
from tondo.app.models.automation.service.periodic_tasks import MonitorScheduler, PeriodicTasks
from tondo.app.models.automation.service.refresh_schedules import RefreshScheduler
from tondo.app.monitoring.alerts.policy.findings import budget_alerts
from tondo.app.monitoring.alerts.policy.outages import ComponentProblems
from tondo.app.monitoring.alerts.service import alerting
from tondo.app.monitoring.alerts.service.alerting import list_alerts
from tondo.app.monitoring.alerts.service.data_alerts import skew_alerts
from tondo.app.monitoring.alerts.service.unchecked import coverage_gap_rows, outage_rows
from tondo.app.monitoring.quality.service import monitor_checks
from tondo.app.monitoring.quality.service.drift import DriftResult
from tondo.app.monitoring.quality.service.regular_checks import PeriodicChecks
from tondo.app.monitoring.quality.service.served_check import save_check
from tondo.app.monitoring.slo.policy.service_levels import SloCounts
from tondo.app.monitoring.slo.service.ledger import SloLedger
from tondo.app.serving.deployments.service import validation
from tondo.features.durations import DAY, MINUTE, SECOND
from tondo.features.errors import Unfinished
from tondo.features.testing import ManualClock
from tondo.serving.front_door.report import Report
from tondo.serving.monitoring.drift import DriftReport, FeatureDrift

TIMEOUT = ValidationVerdict("it did not finish within 120 s", again=True, transient=True)


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AlertBench:
    """A control plane whose checks have all finished by the end of a round."""
    refresh = alerting.refresh
    monkeypatch.setattr(alerting, "refresh", lambda *checks: refresh(*checks, wait=MINUTE))
    return AlertBench(tmp_path)


@pytest.fixture
def steady(bench: AlertBench) -> AlertBench:
    """The same with a served version."""
    bench.register()
    bench.deploy()
    assert bench.tick() == {}
    return bench


def test_what_is_wrong_is_found_in_the_state(steady: AlertBench) -> None:
    """A rollout that was taken back, drift, and a budget that would not last."""
    steady.world.unloadable[steady.gallery.get(FAMILY, steady.register()).digest] = "no operator"
    steady.put("Monitor", "watch", family=FAMILY)
    steady.catalog.set_status("Monitor", "watch", Status(1, "Drifted", (), {"alert": "it drifted"}))
    alerts = steady.tick()
    assert alerts.keys() == {"drift", "rollout"}
    assert "no operator" in alerts["rollout"].text

    def budgets(hour: SloCounts, month: SloCounts) -> dict[str, str]:
        found = budget_alerts(steady.catalog.list(), {FAMILY: hour}, {FAMILY: month}, {})
        return {alert.kind: alert.text for alert in found}

    assert budgets(SloCounts(100_000, 100), SloCounts(1_000_000, 500)) == {}
    assert budgets(SloCounts(late=50), SloCounts())["late"].startswith("100% of 50 responses")
    burning = budgets(SloCounts(98_000, 2_000), SloCounts(998_000, 2_000))
    assert burning.keys() == {"budget", "spent"}
    assert "20 times the rate that the SLO of 0.999 allows" in burning["budget"]
    assert budgets(SloCounts(), SloCounts(998_000, 2_000)).keys() == {"spent"}, "after a quiet hour"
    assert budgets(SloCounts(1_000, 0, late=200), SloCounts(1_000)) == {
        "late": "20% of 1,000 responses in the last hour took longer than the SLO of 50 ms"
    }


def test_an_alert_says_which_failures_are_estimated(steady: AlertBench) -> None:
    """A minute of downtime at one request per second, in which nobody counted anything."""
    ledger, now = SloLedger(steady.platform.home.levels), steady.clock.moment
    for name, start in (("first", now - 3 * MINUTE), ("second", now - MINUTE)):
        end = start + MINUTE
        ledger.observe([Report(name, end, [(start, end)], {FAMILY: (60, 0, 0)})], end)
    alerts = steady.tick()
    for kind in ("budget", "spent"):
        assert "estimated for downtime: 60" in alerts[kind].text


def test_a_refused_first_version_alerts_until_one_is_served(bench: AlertBench) -> None:
    """It stays one alert across a restart."""
    bench.judge.refused[bench.register()] = ValidationVerdict("a byte is wrong")
    bench.deploy()
    assert (
        bench.tick()["unserved"].text == "nothing is served: version 1 was refused: a byte is wrong"
    )
    bench.restart(downtime=DAY)
    bench.world.count = None
    bench.register()
    assert bench.tick(SECOND).keys() == {"unserved"}, "the next one is not loaded yet"
    bench.world.count = 2
    assert bench.tick(SECOND) == {}
    assert len(bench.recorded()) == 1


def test_waiting_too_long_for_a_version_alerts_until_deletion(bench: AlertBench) -> None:
    """Clients get no answers meanwhile, so neither a restart nor a training delays the alert."""
    bench.deploy()
    bench.tick()
    bench.restart(downtime=MINUTE)
    assert bench.tick(MINUTE) == {}
    run(bench, "1", "Running", "ann")
    assert "being trained" in bench.tick(MINUTE)["unserved"].hint
    run(bench, "1", "Failed", "ann")
    assert "tondo train" in bench.tick()["unserved"].hint
    bench.catalog.write([Delete("Deployment", "fraud", 1)])
    assert bench.tick() == {}


def test_a_served_version_that_no_longer_loads_alerts(steady: AlertBench) -> None:
    """The alert has the reason, and stays open while the replicas do not answer."""
    steady.world.unloadable[steady.gallery.get(FAMILY, 1).digest] = "its file is gone"
    steady.world.simulate_restart()
    assert steady.tick() == {}
    assert "its file is gone" in steady.tick(MINUTE)["unserved"].text
    steady.restart()
    steady.world.count = None
    assert steady.tick(SECOND).keys() == {"unserved"}
    steady.world.count, steady.world.unloadable = 2, {}
    steady.world.simulate_restart()
    assert steady.tick(SECOND) == {}


def test_a_refused_later_version_alerts(steady: AlertBench) -> None:
    """Undoing the rollout ends the alert."""
    steady.judge.refused[steady.register()] = ValidationVerdict("a byte is wrong")
    assert steady.tick().keys() == {"rollout"}
    steady.plane.ask("undo_rollout", {"name": "fraud", "reason": "abandoned"})
    assert steady.tick() == {}


def test_a_validation_timeout_is_retried_with_backoff(steady: AlertBench) -> None:
    """It is never called a refusal, and alerts only once a retry has failed too."""
    steady.judge.refused[steady.register()] = TIMEOUT
    assert steady.tick() == {}
    attempts = []
    for minute in range(1, 32):
        asked = len(steady.judge.asked)
        steady.restart()
        assert steady.tick(MINUTE).keys() == {"rollout"}
        assert (steady.phase, "refused" in steady.message) == ("Validating", False)
        attempts += [minute] * (len(steady.judge.asked) - asked)
    assert attempts == [1, 3, 7, 15, 30]
    steady.judge.refused.clear()
    assert (steady.tick(15 * MINUTE), steady.served) == ({}, {2})
    assert len(steady.recorded()) == 1


@pytest.mark.parametrize("kind", [Unfinished, Unavailable, DamagedData])
def test_only_a_timeout_of_the_child_is_temporary(monkeypatch: Any, kind: type[Exception]) -> None:
    """A crash or an error says something about the package, so it is final, whatever its words."""

    def run_in_subprocess(*arguments: Any, **limits: Any) -> bytes:
        raise kind("it did not finish within 120 s")

    monkeypatch.setattr("tondo.training.package.validation.run_in_subprocess", run_in_subprocess)
    validate = validation.PackageValidator(SimpleNamespace(path=Path), lambda: None)
    verdict = validate(FAMILY, VersionCandidate(1, "digest"))
    assert verdict.again == verdict.transient == (kind is not DamagedData)


@pytest.mark.parametrize("transient", [True, False])
def test_the_type_of_a_failed_load_decides_on_a_retry(
    steady: AlertBench, monkeypatch: Any, transient: bool
) -> None:
    """A model's own error may contain the words of a timeout."""
    replicas = steady.world.replicas

    def marked() -> Any:
        return [{k: replace(v, transient=transient) for k, v in r.items()} for r in replicas()]

    monkeypatch.setattr(steady.world, "replicas", marked)
    steady.world.unloadable[steady.gallery.get(FAMILY, steady.register()).digest] = "it timed out"
    assert ("will be retried" in steady.tick()["rollout"].text) == transient
    steady.world.unloadable.clear()
    steady.restart()
    steady.tick(MINUTE)
    assert steady.served == ({2} if transient else {1})


def test_a_load_timeout_is_retried_under_one_alert(steady: AlertBench, monkeypatch: Any) -> None:
    """The version is served once it loads."""
    with monkeypatch.context() as slow:
        slow.setattr(steady.world, "push", lambda state: None)
        steady.register()
        assert steady.tick() == {}
        for _ in range(4):
            assert "will be retried" in steady.tick(2 * MINUTE)["rollout"].text
    steady.tick()
    assert (steady.tick(15 * MINUTE), steady.served) == ({}, {2})
    assert len(steady.recorded()) == 1


def run(bench: AlertBench, name: str, phase: str, by: str, **detail: Any) -> None:
    """Records a training."""
    bench.clock.moment += SECOND
    status = build_run_status(phase, "no rows", bench.clock.moment, {"by": by, **detail})
    save_run(bench.catalog, f"{FAMILY}-{name}", {"model": FAMILY, "job": ""}, status)


@pytest.mark.parametrize("starter", ["Schedule/nightly", "Rule/again"])
def test_a_failed_automatic_training_alerts_until_one_succeeds(
    bench: AlertBench, starter: str
) -> None:
    """Manual and cancelled runs raise no alert, and a run on a sample does not end it."""
    bench.put_family()
    bench.put("Schedule", "nightly", family=FAMILY, cron="0 0 * * *")
    bench.put("Rule", "again", given="watch", then="retrain")
    run(bench, "0", "Failed", "ann")
    run(bench, "1", "Cancelled", starter)
    assert bench.tick() == {}
    run(bench, "2", "Failed", starter)
    alert = bench.tick()["training"]
    assert (alert.resource, alert.text.endswith("failed: no rows")) == (starter, True)
    assert f"tondo runs show {FAMILY}-2;" in alert.hint
    run(bench, "3", "Running", starter)
    run(bench, "4", "Succeeded", "ann")  # on a sample
    bench.restart()
    assert bench.tick().keys() == {"training"}
    run(bench, "5", "Succeeded", "ann", version=2)
    assert bench.tick() == {}
    run(bench, "3", "Failed", starter)
    run(bench, "6", "Failed", starter)
    assert bench.tick().keys() == {"training"}
    bench.catalog.write([Delete(*starter.split("/"), 1)])
    assert bench.tick() == {}


def test_a_training_that_a_rule_cannot_start_alerts(bench: AlertBench) -> None:
    """There is no run to look at, so the alert has the reason."""
    bench.put_family()
    bench.put("Rule", "again", given=FAMILY, when="alert", then="retrain")
    failed = StatusCondition(
        "Acted", False, "Refused", f"{FAMILY}:1: no code", at=bench.clock.moment
    )
    bench.catalog.set_status("Rule", "again", Status(1, "Watching", (failed,)))
    assert bench.tick()["training"].text.endswith(f"start training {FAMILY}: no code")


def test_an_interrupted_materialization_alerts_and_is_retried(bench: AlertBench) -> None:
    """The pause between attempts grows."""
    starts, outcome = list[int](), JobOutcome("the store is away", transient=True)
    jobs = SimpleNamespace(
        start=lambda view: starts.append(minute) is None, outcome=lambda view: outcome
    )
    bench.put("Schedule", "daily", view="buying", cron="1 0 * * *")
    schedules = RefreshScheduler(bench.catalog, bench.clock, jobs)
    for minute in range(12):
        schedules()
        assert bench.tick(MINUTE).keys() == ({"materialization"} if minute > 1 else set())
    assert starts == [1, 3, 6, 11]
    outcome = JobOutcome()
    schedules()
    assert bench.tick() == {}


def test_a_failing_chore_alerts_across_restarts(bench: AlertBench) -> None:
    """Only a successful run ends the alert."""

    def fail() -> None:
        raise Unavailable("the dashboard does not answer")

    chores = PeriodicTasks(
        bench.clock, {"MaintainLake": (DAY, fail)}, bench.alerting.record_task_outcome
    )
    for wait in (DAY, MINUTE, 2 * MINUTE):
        assert bench.tick(wait) == {}
        chores()
    assert "MaintainLake failed: the dashboard does not answer" in bench.tick()["check"].text
    bench.restart()
    chores = PeriodicTasks(
        bench.clock, {"MaintainLake": (DAY, lambda: None)}, bench.alerting.record_task_outcome
    )
    assert bench.tick(DAY).keys() == {"check"}
    chores()
    assert bench.tick() == {}


def test_a_control_loop_that_keeps_failing_alerts(steady: AlertBench, monkeypatch: Any) -> None:
    """The statuses of deployments are then out of date, however good they look."""
    steady.plane.report = lambda error: steady.alerting.record_task_outcome("Reconcile", error)
    with monkeypatch.context() as broken:
        broken.setattr(steady.world, "actors", lambda: 1 / 0)
        for _ in range(3):
            with pytest.raises(ZeroDivisionError):
                steady.tick(MINUTE)
    steady.alerting()
    assert [(alert.kind, alert.ended) for alert in steady.recorded()] == [("check", None)]
    assert steady.tick() == {}


def test_a_monitor_whose_job_dies_is_retried_and_alerts(bench: AlertBench) -> None:
    """Its missing result must not look like an absence of drift."""
    bench.put("Monitor", "watch", family=FAMILY)
    monitors = MonitorScheduler(bench.catalog, bench.clock, lambda names: True)
    bench.clock.moment += DAY
    starts = [minute for minute in range(20) if (monitors(), bench.tick(MINUTE))[0]]
    assert starts == [0, 5, 15]
    assert bench.tick()["check"].resource == "Monitor/watch"


def drift(*columns: tuple[str, str, float], skipped: tuple[str, ...] = ()) -> DriftResult:
    """The result of a check, from each column with its segment and PSI."""
    features = [FeatureDrift(c, psi, 0.1, 0, 0, 0.05, 500, s) for c, s, psi in columns]
    return DriftResult("watch", FAMILY, 1, (0, 1), 500, DriftReport(tuple(features), skipped))


def test_drift_names_columns_and_segments_but_no_entity() -> None:
    """The values of an entity key can be personal data."""
    result = drift(
        ("amount", "", 2), ("amount", "city=Oslo", 1), ("age", "city=Rome", 1), ("n", "", 0)
    )
    assert result.text.endswith("drifted: amount (overall and for city=Oslo), age (for city=Rome)")
    by_key = replace(result, is_by_key=True)
    assert "Oslo" not in by_key.text
    assert ("Oslo" in str(result.evidence), "Oslo" in str(by_key.evidence)) == (True, False)
    assert "1 more columns or segments had too few" in drift(("n", "", 0), skipped=("a",)).text


def test_only_a_comparison_ends_drift(tondo: Any, monkeypatch: Any) -> None:
    """Neither a failed check nor too few rows do, in all or in the segment that drifted."""
    platform = open_platform()
    with platform.catalog_writer("test") as catalog:
        catalog.write([Put(make("Monitor", "watch", {"family": FAMILY}), 0)])

    def check(result: DriftResult | None) -> tuple[bool, Any]:
        def check_drift(*arguments: Any) -> DriftResult:
            if result is None:
                raise Unavailable("it timed out")
            return result

        monkeypatch.setattr(monitor_checks, "check_drift", check_drift)
        assert tondo("monitor", "check", "watch", "--act").code == (result is None)
        with platform.catalog() as catalog:
            detail = catalog.get("Monitor", "watch").status.detail
        return "amount" in (detail["alert"] or ""), detail["failures"]

    drifted = drift(("amount", "city=Oslo", 1))
    partly = drift(("amount", "", 0), skipped=("city=Oslo",))
    assert [check(each) for each in (drifted, None, None, drift(), partly, partly)] == [
        (True, failures) for failures in (None, 1, 2, None, None, None)
    ]
    assert check(drift(("amount", "city=Oslo", 0))) == check(drift()) == (False, None)
    check(drifted)
    assert check(replace(drift(), version=2)) == (False, None), "another version is served"


def test_a_served_check_that_fails_backs_off_and_is_reported(tondo: Any, applied: Path) -> None:
    """One without any values to compare says nothing about earlier mismatches either."""
    clock = ManualClock(open_platform().clock.now() + 2 * DAY)
    platform, starts = Platform(open_platform().settings, clock), list[int]()
    SloLedger(platform.home.levels).add({"a": {FAMILY: (100, 0, 0)}}, clock.now())
    with platform.catalog_writer("test") as catalog:
        for minute in range(10):
            PeriodicChecks(platform, catalog, lambda _, at=minute: starts.append(at) is None)()
            clock.advance(MINUTE)
    assert starts == [0, 2, 6]
    assert [each.why for each in skew_alerts(platform)] == [
        "the daily check keeps exiting without a result"
    ]
    save_check(platform.home, platform.clock, "fraud", 0, 0)
    assert list(skew_alerts(platform)) == [Unknown("FeatureService/fraud")]


def test_not_checked_is_never_shown_as_all_clear(steady: AlertBench, monkeypatch: Any) -> None:
    """Teams see that checks or parts fail, but not the details."""

    def shown(is_operator: bool = True) -> list[str]:
        def may_see(address: str) -> bool:
            return is_operator

        rows = coverage_gap_rows(steady.platform, may_see)
        rows += outage_rows(list_alerts(steady.platform.home, steady.platform.clock), may_see)
        return [f"{row['resource']}: {row['text']}" for row in rows]

    assert shown() == ["Platform/cluster: is not running"]
    monkeypatch.setattr(Platform, "cluster", lambda platform: object())
    assert shown() == shown(is_operator=False) == []
    steady.clock.moment += 61 * SECOND
    assert "has not checked for alerts since" in shown(is_operator=False)[0]
    stopped = ComponentProblems(store="redis://secret is away", disk=Unknown(why="it timed out"))
    steady.alerting.record_outages(lambda: stopped)
    steady.tick()
    assert shown() == [f"{CHECKS}: could not check free disk space: it timed out"]
    assert shown(is_operator=False) == [
        f"{CHECKS}: some checks have no result, so alerts may be missing",
        "Platform/online-store: the online store is not responding, "
        "so predictions are missing features",
    ]


def test_commands_say_that_a_stopped_platform_checks_nothing(tondo: Any) -> None:
    """An empty list would suggest that all is well."""
    assert "is not running" in tondo("alerts", "list").out
