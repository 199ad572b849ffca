"""A deployment's replica limits, resources and node pool, and scaling to zero."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tondo.app.catalog.resources import Resource, StoredResource, make
from tondo.app.catalog.specs import DeploymentSpec
from tondo.app.control.plan import plan
from tondo.app.errors import BadInput, DefinitionError, QuotaTooSmall
from tondo.app.governance.quotas.policy.replicas import replica_usage
from tondo.app.monitoring.diagnostics.service.project_status import to_doctor_findings
from tondo.app.monitoring.diagnostics.service.status import StatusRow
from tondo.app.serving.deployments.policy.dedicated_replicas import ReplicaStage
from tondo.features.durations import MINUTE
from tondo.serving.capacity.dedicated_replicas import ReplicaLimits
from tondo.serving.models.desired import load_state

THERE, ASKED, NONE = ReplicaStage.THERE, ReplicaStage.ASKED, ReplicaStage.NONE


@pytest.fixture
def bench(tmp_path: Path) -> ControlBench:
    """A control plane with a champion."""
    bench = ControlBench(tmp_path)
    bench.register()
    return bench


def _deployment(**spec: Any) -> Resource:
    spec = {"family": "shop.m", "replicas": "own", **spec}
    return make("Deployment", "shop.m", spec, project="shop")


def _stored(*resources: Resource) -> list[StoredResource]:
    return [StoredResource(each, 1, 1, 0, 0) for each in resources]


def _moves_after(bench: ControlBench, minutes: int, requested: bool = False) -> list[ReplicaStage]:
    bench.clock.moment += minutes * MINUTE
    bench.own.moves, bench.own.idle = [], {FAMILY: 0} if requested else {}
    bench.plane.step()
    return [stage for _, stage in bench.own.moves]


@pytest.mark.parametrize(
    ("spec", "bounds"),
    [
        ({}, (None, None)),
        ({"gpus": 1}, (1, 1)),
        ({"min_replicas": 0}, (0, 1)),
        ({"min_replicas": 3}, (3, 3)),
        ({"max_replicas": 5}, (1, 5)),
    ],
)
def test_default_limits(spec: dict[str, Any], bounds: tuple[int | None, int | None]) -> None:
    """One GPU means one replica, however many the platform has."""
    stored_spec = _deployment(**spec).spec
    assert DeploymentSpec.model_validate(stored_spec).replica_limits == ReplicaLimits(*bounds)
    assert stored_spec.keys() - _deployment().spec.keys() == spec.keys()


@pytest.mark.parametrize(
    ("spec", "message"),
    [
        ({"replicas": "shared", "min_replicas": 0}, "min_replicas requires dedicated"),
        ({"replicas": "shared", "node_pool": "big"}, "node_pool requires dedicated"),
        ({"replicas": "auto", "min_replicas": 0}, "use replicas: own"),
        ({"min_replicas": 3, "max_replicas": 2}, "exceeds max_replicas"),
        ({"max_replicas": 0}, "max_replicas"),
        ({"cpus": 0}, "cpus"),
        ({"scale_down_after": 60}, "scale_down_after"),
        ({"node_pool": "in(tier-1)"}, "not a valid label"),
    ],
)
def test_invalid_limits_are_rejected(spec: dict[str, Any], message: str) -> None:
    """No field is silently ignored."""
    with pytest.raises(BadInput, match=message):
        _deployment(**spec)


def test_new_limits_apply_in_place_and_new_resources_replace_replicas(bench: ControlBench) -> None:
    """The replicas keep their traffic while their limits change."""
    bench.deploy(replicas="own")
    bench.plane.step()
    bench.deploy(replicas="own", max_replicas=3)
    assert _moves_after(bench, 0) == [ASKED]
    assert bench.own.list_replicas()[FAMILY].limits == ReplicaLimits(1, 3)
    bench.deploy(replicas="own", cpus=2, node_pool="big")
    assert _moves_after(bench, 0) == [THERE, NONE, THERE, ASKED]
    assert bench.own.list_replicas()[FAMILY].needs.describe() == "cpus: 2, node_pool: big"


def test_replicas_start_on_demand_and_stop_when_idle(bench: ControlBench) -> None:
    """A slow start, a restarted control loop and a failed poll do not count as idle time."""
    bench.deploy(replicas="own", min_replicas=0, gpus=1)
    assert (_moves_after(bench, 0), bench.phase) == ([], "Steady")
    state = load_state(bench.folder / "serving.json")
    assert state is not None
    assert [(each.needs_gpu, each.scales_to_zero) for each in state.policies] == [(True, True)]
    bench.own.state = "DEPLOYING"
    assert _moves_after(bench, 1, requested=True) == [THERE]
    assert _moves_after(bench, 10) == []
    bench.own.state = "RUNNING"
    assert _moves_after(bench, 1) == [ASKED]
    bench.plane = bench.make_plane()
    assert _moves_after(bench, 10) == _moves_after(bench, 4) == []
    bench.clock.moment += MINUTE
    bench.own.idle = None
    bench.plane.step()
    assert bench.own.moves == []
    assert _moves_after(bench, 0) == [THERE, NONE]
    assert _moves_after(bench, 1, requested=True) == [THERE, ASKED]


def test_doctor_accepts_zero_replicas_only_if_allowed() -> None:
    """A model that is scaled to zero is as healthy as one that runs."""
    counts = [("0 to 2", "0"), ("0 to 2", "1"), ("1 to 2", "0")]
    idle, running, lost = to_doctor_findings([StatusRow("replicas", *each) for each in counts], [])
    assert idle.state == running.state != lost.state


def test_only_tier_1_may_use_reserved_nodes() -> None:
    """Nor may a project leave the tier while it uses them."""
    deployment = _deployment(node_pool="tier-1")
    tier_1, tier_2 = (make("Project", "shop", {"tier": tier}, project="shop") for tier in (1, 2))
    assert plan(_stored(tier_1), [deployment]).writes
    for existing, change in (([tier_2], deployment), ([tier_1, deployment], tier_2)):
        with pytest.raises(DefinitionError, match="not in tier 1"):
            plan(_stored(*existing), [change])


def test_a_gpu_that_is_used_only_under_load_gives_a_warning() -> None:
    """With ``auto``, the model starts on shared CPUs."""
    assert "runs on shared CPUs" in str(plan([], [_deployment(replicas="auto", gpus=1)]).warnings)


def test_quotas_count_the_maximum_reservation() -> None:
    """A deployment that predates the quota stays, and may shrink."""
    quota = make("Quota", "teams", {"given": "*", "serving_gpus": 2, "serving_cpus": 8})
    small, medium, large = (_deployment(gpus=1, cpus=1, max_replicas=n) for n in (2, 3, 4))
    assert plan(_stored(quota), [small]).writes
    assert replica_usage([small], quota, "shop") == {"servingCpus": 2, "servingGpus": 2}
    for deployment, message in (
        (medium, "2 serving GPUs .* could reserve 3"),
        (_deployment(cpus=3, max_replicas=3), "8 serving CPUs .* could reserve 9"),
        (_deployment(), "does not state how many"),
    ):
        with pytest.raises(QuotaTooSmall, match=message):
            plan(_stored(quota), [deployment])
    assert "can reserve 3 serving GPUs" in str(plan(_stored(quota, large), [medium]).warnings)


def test_auto_with_gpus_keeps_the_shared_limits_but_cannot_escape_a_quota() -> None:
    """It leaves the shared replicas at peak load, so it needs as many of its own."""
    deployment = _deployment(replicas="auto", gpus=1)
    assert DeploymentSpec.model_validate(deployment.spec).replica_limits == ReplicaLimits()
    quota = _stored(make("Quota", "teams", {"given": "*", "serving_gpus": 2}))
    assert plan(quota, [_deployment(replicas="auto")]).writes
    with pytest.raises(QuotaTooSmall, match="does not state how many"):
        plan(quota, [deployment])


@pytest.mark.parametrize(
    ("tier", "minimum", "warns"), [(1, None, True), (2, 1, True), (2, 2, False), (3, 1, False)]
)
def test_a_single_gpu_replica_gives_a_warning(tier: int, minimum: int | None, warns: bool) -> None:
    """Whether the deployment or the tier changes."""
    project = make("Project", "shop", {"tier": tier}, project="shop")
    deployment = _deployment(gpus=1, min_replicas=minimum)
    for existing, change in ((project, deployment), (deployment, project)):
        assert ("single GPU replica" in str(plan(_stored(existing), [change]).warnings)) == warns
