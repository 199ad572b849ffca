"""What a deployment does and reports while it lacks the replicas that it requested."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tests.support.training.learnable_flights import flights_library
from tests.support.training.made_packages import store
from tondo.app.serving.deployments.service.validation import PackageValidator
from tondo.features.durations import MINUTE
from tondo.serving.models.desired import load_state, save_state
from tondo.training.artifacts import LocalArtifacts
from tondo.training.gallery import ModelVersion


@pytest.fixture
def bench(tmp_path: Path) -> ControlBench:
    bench = ControlBench(tmp_path)
    bench.register()
    return bench


def settle(bench: ControlBench, app_state: str = "RUNNING") -> tuple[str, bool]:
    """Returns the phase, and whether the shared replicas forward to a GPU."""
    bench.own.state = app_state
    bench.plane.step()
    bench.clock.moment += 1
    assert bench.plane.step() == {}
    return bench.phase, any(policy.needs_gpu for policy in bench.world.pushes[-1].policies)


def test_a_model_without_a_gpu_replica_is_degraded_and_runs_on_cpus(bench: ControlBench) -> None:
    bench.deploy(replicas="own", gpus=1)
    for app_state in ("DEPLOYING", "UNHEALTHY"):
        assert settle(bench, app_state) == ("Degraded", False)
        assert "runs on shared CPUs" in bench.message
        assert bench.served == {1}
        assert settle(bench) == ("Steady", True)


def test_forwarding_pauses_while_replicas_are_replaced(bench: ControlBench) -> None:
    bench.deploy(replicas="own", gpus=1)
    settle(bench)
    bench.world.pushes.clear()
    bench.deploy(replicas="own", gpus=0.5)
    settle(bench)
    assert [state.policies[0].needs_gpu for state in bench.world.pushes] == [False, True]


def test_a_model_at_zero_is_ready_until_a_request_waits(bench: ControlBench) -> None:
    bench.deploy(replicas="own", gpus=1, min_replicas=0)
    assert settle(bench) == ("Steady", True)
    bench.own.idle = {FAMILY: 0}
    assert settle(bench, "DEPLOYING") == ("Degraded", True)
    assert "requests wait" in bench.message
    assert settle(bench) == ("Steady", True)


@pytest.mark.parametrize(
    "spec", [{}, {"gpus": 1}, {"gpus": 1, "min_replicas": 0}, {"max_replicas": 3}]
)
def test_without_haproxy_the_shared_replicas_respond(bench: ControlBench, spec: Any) -> None:
    bench.plane.has_proxy = False
    bench.deploy(replicas="own", **spec)
    assert settle(bench) == ("Degraded" if spec else "Steady", False)
    assert bench.served == {1}
    assert "need HAProxy" in bench.catalog.get("Deployment", "fraud").status.detail["apart"]


def test_a_tree_model_is_refused_before_it_takes_a_gpu(bench: ControlBench, tmp_path: Path) -> None:
    root, digest = store(tmp_path)
    artifacts = LocalArtifacts(root)
    check_gpu = PackageValidator(artifacts, flights_library).check_gpu
    bench.plane = replace(bench.plane, artifacts=artifacts, check_gpu=check_gpu)
    bench.gallery.create(ModelVersion(family=FAMILY, digest=digest, service="s"))
    bench.gallery.move_alias(FAMILY, "champion", 2, 1)
    bench.deploy(replicas="own", gpus=1)
    bench.plane.step()
    assert (bench.phase, bench.served, bench.own.moves) == ("Degraded", set(), [])
    assert "only on the CPU" in bench.message
    bench.deploy(replicas="own")
    bench.clock.moment += MINUTE
    assert settle(bench) == ("Steady", False)


@pytest.fixture
def calls(monkeypatch: pytest.MonkeyPatch) -> list[Any]:
    """Replaces Serve, and records the calls. Tier 1 and one shared replica are unreachable."""
    from tondo.serving import on_ray

    arguments: list[Any] = []

    def get_handle(deployment: str, app: str) -> Any:
        def broadcast(method: str, *values: Any) -> Any:
            arguments.extend(values)
            results = {"tondo": [{"asleep": 5}, TimeoutError()], "tondo-own-awake": [{}]}[app]
            return SimpleNamespace(results=lambda **options: results)

        return SimpleNamespace(broadcast=broadcast)

    app = {"status": "RUNNING", "deployments": {"Predictor": {"replicas": [{"state": "RUNNING"}]}}}
    monkeypatch.setattr(on_ray.serve, "get_deployment_handle", get_handle)
    monkeypatch.setattr(on_ray, "get_serve_applications", lambda: {"tondo-own-awake": app})
    return arguments


@pytest.mark.usefixtures("calls")
def test_partial_idle_reports_wake_models_and_stop_none() -> None:
    from tondo.serving.on_ray import collect_idle_times

    assert collect_idle_times([0, 1]) == {"asleep": 5, "awake": 0}


def test_a_restart_turns_forwarding_off(bench: ControlBench, calls: list[Any]) -> None:
    from tondo.app.cluster.lifecycle.service.loop.on_ray import _stop_forwarding

    bench.deploy(replicas="own", gpus=1)
    assert settle(bench) == ("Steady", True)
    save_state(bench.platform.home.serving_state, bench.world.pushes[-1])
    _stop_forwarding(bench.platform)
    state = load_state(bench.platform.home.serving_state)
    assert state is not None
    assert [policy.needs_gpu for policy in state.policies] == [False]
    assert state.generation > bench.world.pushes[-1].generation
    assert calls[0] == state.data()


def test_a_deployment_that_fits_no_node_is_degraded(bench, monkeypatch):
    bench.deploy(replicas="own", node_pool="nowhere")
    assert settle(bench, "DEPLOYING") == ("Steady", False)
    apps = {name: replace(app, unplaced=1) for name, app in bench.own.list_replicas().items()}
    with monkeypatch.context() as patch:
        patch.setattr(bench.own, "list_replicas", lambda: apps)
        assert settle(bench, "DEPLOYING") == ("Degraded", False)
        assert "no node has room" in bench.message
    assert settle(bench) == ("Steady", False)
