"""A deployment that serves nothing never looks healthy, and its alerts outlive it."""

from __future__ import annotations

from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.support.app.alert_bench import AlertBench
from tests.support.app.control_bench import FAMILY
from tondo.app.access.roles import Identity, Role
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.deployment_status import (
    ReplicaModelReport,
    RolloutProgress,
    ValidationVerdict,
    VersionCandidate,
)
from tondo.app.catalog.resources import make
from tondo.app.installation.compose import Platform
from tondo.app.monitoring.alerts.operations import alerts
from tondo.app.monitoring.alerts.policy.findings import Alert
from tondo.app.monitoring.diagnostics.service import service_levels
from tondo.app.monitoring.diagnostics.service.status import _deployment_row
from tondo.app.serving.deployments.policy.serving_health import add_unhealthy_deployments
from tondo.app.serving.deployments.policy.state_machine import describe_outage
from tondo.features.durations import HOUR, MINUTE


@pytest.fixture
def bench(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AlertBench:
    """A platform that has just started."""
    bench = AlertBench(tmp_path)
    monkeypatch.setattr(Platform, "catalog", lambda _: nullcontext(bench.catalog))
    monkeypatch.setattr(Platform, "cluster", lambda _: object())
    monkeypatch.setattr(service_levels, "_started_at", lambda _: bench.clock.now())
    return bench


def looks_served(bench: AlertBench) -> set[bool]:
    """What the condition, the status, the SLOs and the console each say."""
    stored = bench.catalog.get("Deployment", "fraud")
    serving = stored.status.condition("Serving")
    (level,) = service_levels.measure_models(bench.platform)
    health = service_levels.unhealthy_deployments(bench.platform, [stored.resource]).get("fraud")
    other = {"kind": "Source", "name": "other"}
    return {
        serving is not None and serving.status,
        _deployment_row(stored).running != "-",
        level.health.state != "down",
        health is None or health.state != "down",
        add_unhealthy_deployments([other], [level.data()])[-1]["name"] != "fraud",
    }


def test_a_deployment_without_a_version_is_down(bench: AlertBench) -> None:
    """From its creation until a version is served."""
    bench.deploy()
    assert looks_served(bench) == {False}
    bench.tick()
    assert looks_served(bench) == {False}
    bench.register()
    bench.tick()
    assert looks_served(bench) == {True}


def test_a_chain_is_down_with_its_part(bench: AlertBench) -> None:
    """It cannot answer without it."""
    bench.deploy()
    bench.put("Chain", "both", parts=[{"name": name, "model": FAMILY} for name in "ab"])
    assert [each.health.state for each in service_levels.measure_models(bench.platform)] == [
        "down"
    ] * 2


@pytest.mark.parametrize("successor", ["none", "refused", "unloadable"])
def test_a_version_that_no_longer_loads_is_down(bench: AlertBench, successor: str) -> None:
    """Whatever became of the rollout after it, and only until it loads again."""
    digest = bench.gallery.get(FAMILY, bench.register()).digest
    bench.deploy()
    bench.tick()
    if successor == "refused":
        bench.judge.refused[bench.register()] = ValidationVerdict("a byte is wrong")
    elif successor == "unloadable":
        bench.world.unloadable[bench.gallery.get(FAMILY, bench.register()).digest] = "no operator"
    bench.tick()
    assert looks_served(bench) == {True}
    bench.world.unloadable[digest] = "its backend is down"
    bench.world.simulate_restart()
    assert "unserved" not in bench.tick(HOUR)
    assert looks_served(bench) == {False}
    assert "its backend is down" in bench.tick(MINUTE)["unserved"].text
    del bench.world.unloadable[digest]
    bench.world.simulate_restart()
    assert "unserved" not in bench.tick(MINUTE)
    assert looks_served(bench) == {True}


def test_a_replica_that_never_loaded_a_model_does_not_hide_its_failure() -> None:
    """Replicas of other tiers report every model as ready to be loaded on demand."""
    progress = RolloutProgress(serving=VersionCandidate(1, "a"))
    failed, ready = (
        {"m": ReplicaModelReport(None, "", False, "no file")},
        {"m": ReplicaModelReport(1, "a", True)},
    )
    idle = {"m": ReplicaModelReport(1, "a", True, loaded=False)}
    assert describe_outage("m", progress, [idle, failed]) == "version 1 failed to load: no file"
    assert (
        describe_outage("m", progress, [ready, failed])
        == describe_outage("m", progress, [idle])
        == ""
    )


def test_alerts_stay_with_the_project_of_a_deleted_resource(bench: AlertBench) -> None:
    """Another project that reuses the name does not get them."""

    def seen_by(project: str) -> list[str]:
        who = Identity("key:team", {project: Role.VIEWER})
        return [row["text"] for row in alerts(bench.platform, who) if row["kind"] == "unserved"]

    for project in ("ann", "bob"):
        deployment = make("Deployment", "fraud", {"family": FAMILY}, project=project)
        bench.catalog.write([Put(deployment, 0)])
        alert = Alert(deployment.address, "unserved", project, "")
        bench.book.note([alert], bench.clock.now(), deliver=False)
        assert seen_by(project) == [project]
        bench.clock.moment += MINUTE
        bench.catalog.write([Delete("Deployment", "fraud", 1)])
        assert seen_by(project) == [project]
        bench.book.note([], bench.clock.now(), deliver=False)
        bench.clock.moment += HOUR
    assert [seen_by(project) for project in ("ann", "bob", "eve")] == [["ann"], ["bob"], []]
