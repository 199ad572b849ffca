"""Models with replicas of their own: when they get them, how they come to them, and back."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tondo.app.catalog.resources import make
from tondo.app.errors import BadInput
from tondo.app.serving.deployments.policy.dedicated_replicas import (
    HIGH_LOAD_DELAY,
    LOW_LOAD_DELAY,
    LoadSample,
    LoadState,
    ReplicaStage,
    next_stage,
    update_load_state,
)
from tondo.features.durations import MINUTE, SECOND
from tondo.serving.capacity.dedicated_replicas import (
    DedicatedAppStatus,
    ReplicaResources,
    dedicated_route_prefix,
)

THERE, ASKED, NONE = ReplicaStage.THERE, ReplicaStage.ASKED, ReplicaStage.NONE
STARTING, READY, BROKEN = (
    DedicatedAppStatus("DEPLOYING"),
    DedicatedAppStatus("RUNNING", 2),
    DedicatedAppStatus("DEPLOY_FAILED"),
)


@pytest.fixture
def bench(tmp_path: Path) -> ControlBench:
    """A version that is champion, and no deployment."""
    made = ControlBench(tmp_path)
    made.register()
    return made


def told(bench: ControlBench) -> tuple[bool, str] | None:
    """Whether its own replicas answer, and how that is told."""
    apart = bench.catalog.get("Deployment", "fraud").status.condition("Apart")
    return None if apart is None else (apart.status, apart.message)


@pytest.mark.parametrize(
    ("is_wanted", "own", "stage"),
    [
        (False, None, None),
        (True, None, THERE),
        (True, STARTING, None),
        (True, READY, ASKED),
        (True, BROKEN, None),
        (True, replace(READY, is_asked=True), None),
        (True, DedicatedAppStatus("UNHEALTHY", 1, is_asked=True), None),
        (True, DedicatedAppStatus("UNHEALTHY", 0, is_asked=True), THERE),
        (False, replace(READY, is_asked=True), THERE),
        (False, READY, NONE),
        (False, STARTING, NONE),
        (False, DedicatedAppStatus("DELETING", 1), None),
        (True, DedicatedAppStatus("DELETING", 1), None),
    ],
)
def test_somebody_answers_at_every_stage(
    is_wanted: bool, own: DedicatedAppStatus | None, stage: ReplicaStage | None
) -> None:
    """Replicas are asked only once they are ready, and end only once nobody asks them."""
    assert next_stage(is_wanted, own) == stage


def test_a_model_gets_its_own_replicas_and_gives_them_back(bench: ControlBench) -> None:
    """As its deployment says; the other models never notice."""
    bench.deploy(replicas="own")
    bench.plane.step()
    assert bench.own.moves == [(FAMILY, THERE), (FAMILY, ASKED)]
    assert (bench.phase, told(bench)) == ("Steady", (True, "its own replicas answer"))
    assert bench.plane.step() == {}
    bench.deploy(replicas="shared")
    bench.plane.step()
    assert bench.own.moves[2:] == [(FAMILY, THERE), (FAMILY, NONE)]
    assert (bench.phase, told(bench)) == ("Steady", None)


def test_replicas_that_need_something_else_are_replaced(bench: ControlBench) -> None:
    """The shared ones answer meanwhile. Without replicas of its own, a model can need nothing."""
    bench.deploy(replicas="own")
    bench.plane.step()
    bench.deploy(replicas="own", gpus=0.5, gpu_type="A10G", memory_gb=8)
    bench.plane.step()
    assert bench.own.moves[2:] == [(FAMILY, stage) for stage in (THERE, NONE, THERE, ASKED)]
    assert bench.own.list_replicas()[FAMILY].needs == ReplicaResources(0.5, "A10G", 8)
    own = {"family": FAMILY, "replicas": "own"}
    for wrong, said in (
        ({"family": FAMILY, "gpus": 1}, "add replicas: own"),
        ({**own, "gpus": 1.5}, "a fraction of one GPU"),
        ({**own, "gpu_type": "T4"}, "add gpus: 1"),
    ):
        with pytest.raises(BadInput, match=said):
            make("Deployment", "fraud", wrong)


def test_replicas_that_do_not_start_harm_nobody(bench: ControlBench) -> None:
    """The shared ones go on answering, the deployment is steady, and it says what it waits for."""
    bench.own.state = "DEPLOYING"
    bench.deploy(replicas="own")
    bench.plane.step()
    assert bench.own.moves == [(FAMILY, THERE)]
    assert bench.phase == "Steady"
    assert told(bench) == (
        False,
        "on shared replicas until dedicated replicas are ready (deploying)",
    )


def test_another_control_plane_goes_on(bench: ControlBench) -> None:
    """One that was killed half way left replicas that nobody asks: the next one has them asked."""
    bench.own.state = "DEPLOYING"
    bench.deploy(replicas="own")
    bench.plane.step()
    bench.plane, bench.own.state = bench.make_plane(), "RUNNING"
    bench.plane.step()
    assert bench.own.moves == [(FAMILY, THERE), (FAMILY, ASKED)]


def test_without_a_version_there_is_nothing_to_start(tmp_path: Path) -> None:
    """A deployment that waits for its first version has no replicas."""
    bench = ControlBench(tmp_path)
    bench.deploy(replicas="own")
    bench.plane.step()
    assert bench.own.moves == []


def test_a_heavy_model_graduates_and_comes_back(bench: ControlBench) -> None:
    """With ``auto`` it has replicas of its own for as long as its load asks for them."""
    bench.deploy(replicas="auto")
    worked = 0

    def passes(minutes: int, share: float) -> list[ReplicaStage]:
        """The moves while two replicas spend that share of their time on the model."""
        nonlocal worked
        before = len(bench.own.moves)
        for _ in range(2 * minutes):
            bench.clock.moment += MINUTE // 2
            worked += int(MINUTE // 2 * 2 * share)
            bench.own.worked = LoadSample(bench.clock.moment, 2, {FAMILY: worked})
            bench.plane.step()
        return [stage for _, stage in bench.own.moves[before:]]

    assert passes(10, 0.4) == []
    assert passes(2, 0.9) == []  # a short peak
    assert passes(10, 0.3) == []
    assert passes(5, 0.9) == [THERE, ASKED]
    assert passes(60, 0.2) == []  # lighter, but not light
    bench.plane = bench.make_plane()
    assert passes(10, 0.2) == []  # nor does a new control plane send it back
    assert passes(20, 0.01) == [THERE, NONE]


def test_a_weight_changes_only_after_some_minutes() -> None:
    """A moment on the other side begins the time anew."""
    weight = update_load_state(LoadState(), 0.9, SECOND)
    assert weight == LoadState(since=SECOND)
    assert update_load_state(weight, 0.2, MINUTE) == LoadState()
    assert update_load_state(weight, 0.9, SECOND + HIGH_LOAD_DELAY) == LoadState(is_heavy=True)
    light = update_load_state(LoadState(is_heavy=True), 0.0, SECOND)
    assert update_load_state(light, 0.0, LOW_LOAD_DELAY) == light
    assert update_load_state(light, 0.0, SECOND + LOW_LOAD_DELAY) == LoadState()


def test_a_share_is_of_the_time_that_replicas_had() -> None:
    """Not of their work: a model that is alone and hardly asked is not heavy."""
    before = LoadSample(0, 2, {"m": 500})
    assert LoadSample(1_000, 2, {"m": 1_500}).utilization_since(before, "m") == 0.5
    assert (
        LoadSample(1_000, 2, {"m": 100}).utilization_since(before, "m") == 0
    )  # a replica was replaced
    assert LoadSample(0, 2, {"m": 900}).utilization_since(before, "m") == 0


@pytest.mark.parametrize("name", ["a b", "a\nb", "a/b", "ä", "", "-x", 'a"b', "a#b"])
def test_a_name_that_a_path_must_escape_stays_shared(name: str) -> None:
    """It would not be found in HAProxy's file, or do something else there."""
    with pytest.raises(ValueError, match="HAProxy"):
        dedicated_route_prefix(name)
    if name:
        with pytest.raises(BadInput, match="cannot have dedicated replicas"):
            make("Deployment", "fraud", {"family": FAMILY, "model": name, "replicas": "own"})
