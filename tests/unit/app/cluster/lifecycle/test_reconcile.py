"""The control loop's decisions, and a whole control plane in memory."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from tests.support.app.control_bench import FAMILY
from tests.support.app.control_bench import ControlBench as Bench
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.deployment_status import (
    RolloutProgress,
    ValidationVerdict,
    VersionCandidate,
    progress_from_status,
    status_from_progress,
)
from tondo.app.catalog.resources import Status, make
from tondo.app.cluster.lifecycle.policy.reconcile import (
    DesiredCluster,
    ObservedCluster,
    Push,
    Remember,
    StartActor,
    StopActor,
    reconcile,
)
from tondo.app.errors import Unavailable
from tondo.app.installation.actor_names import PREDICTION_WRITER_NAME
from tondo.app.monitoring.quality.service.served_check import save_check
from tondo.app.serving.deployments.policy.state_machine import Deployment
from tondo.training.gallery import ModelVersion


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    """A fresh control plane in memory."""
    return Bench(tmp_path)


@pytest.fixture
def steady(bench: Bench) -> Bench:
    """The same with a deployment whose champion is served."""
    bench.register()
    bench.deploy()
    bench.plane.step()
    return bench


def test_a_champion_is_validated_pushed_and_steady(steady: Bench) -> None:
    """A deployment of the champion is served by every replica after one step."""
    assert (steady.phase, steady.served, steady.judge.asked) == ("Steady", {1}, [1])


def test_a_constant_does_not_stand_in_for_several_numbers(bench: Bench) -> None:
    """A new version that answers with classes waits; the one before it is still served."""
    bench.register()
    bench.deploy(fallback={"constant": 0.5})
    bench.plane.step()
    bench.judge.refused[2] = ValidationVerdict(answers="classes")
    bench.register()
    bench.plane.step()
    assert (bench.phase, bench.served) == ("Degraded", {1})
    assert "predicts classes, but its fallback is a constant" in bench.message
    bench.deploy()
    bench.clock.moment += 60_000_000
    bench.plane.step()
    assert (bench.phase, bench.served) == ("Steady", {2})


def test_a_second_step_does_nothing(steady: Bench) -> None:
    """Once everything is as it should be, a step takes no action."""
    assert steady.plane.step() == {}
    assert len(steady.world.pushes) == 1


def test_a_deployment_waits_for_its_first_version(bench: Bench) -> None:
    """Without a champion the deployment is Pending and says how to get one."""
    bench.deploy()
    bench.plane.step()
    ready = bench.catalog.get("Deployment", "fraud").status.condition("Ready")
    assert bench.phase == "Pending"
    assert ready is not None
    assert f"tondo train {FAMILY} --promote;" in ready.hint


def test_a_refused_candidate_leaves_the_last_good_version_serving(steady: Bench) -> None:
    """A candidate that fails validation is told to the owner and never reaches a replica."""
    steady.judge.refused[2] = ValidationVerdict("one byte is wrong")
    steady.register()
    steady.plane.step()
    assert (steady.phase, steady.served) == ("Degraded", {1})
    assert "one byte is wrong" in steady.message
    assert steady.plane.step() == {}


def test_a_version_takes_over_when_its_features_are_online(steady: Bench) -> None:
    """Until then the version before it answers, and the status says what to run."""
    steady.judge.refused[2] = ValidationVerdict(hint="Run: tondo features materialize spending")
    steady.clock.moment += 50 * 365 * 86_400_000_000
    steady.register()
    steady.plane.step()
    steady.plane.step()
    ready = steady.catalog.get("Deployment", "fraud").status.condition("Ready")
    assert (steady.phase, steady.served) == ("Validating", {1})
    assert "is waiting until its features are online; version 1 is still served" in steady.message
    assert ready.hint == "Run: tondo features materialize spending"
    assert steady.judge.asked == [1, 2]
    steady.judge.refused.clear()
    steady.clock.moment += 5_000_000
    steady.plane.step()
    assert (steady.phase, steady.served) == ("Steady", {2})


def test_a_version_that_does_not_know_its_inputs_waits_for_a_decision(steady: Bench) -> None:
    """It names them, and somebody can promote it all the same."""
    steady.judge.refused[2] = ValidationVerdict(
        unfamiliar="amount (PSI 2.1, by chance at most 0.1)"
    )
    steady.register()
    steady.plane.step()
    assert (steady.phase, steady.served) == ("Validating", {1})
    assert "inputs differ from its training data: amount (PSI 2.1" in steady.message
    order = {"name": "fraud", "order": "promote", "reason": "a new currency", "actor": "ann"}
    steady.plane.ask("rollout", order)
    steady.plane.step()
    assert (steady.phase, steady.served) == ("Steady", {2})


def test_a_first_version_waits_for_no_features(bench: Bench) -> None:
    """Some prediction is better than none, and each answer names the missing features."""
    bench.judge.refused[1] = ValidationVerdict(hint="Run: tondo features materialize spending")
    bench.register()
    bench.deploy()
    bench.plane.step()
    assert (bench.phase, bench.served) == ("Steady", {1})


def test_a_refusal_that_may_pass_is_tried_again(bench: Bench) -> None:
    """A verdict marked to be tried again is asked for once more after a minute."""
    bench.judge.refused[1] = ValidationVerdict("the store was away", again=True)
    bench.register()
    bench.deploy()
    bench.plane.step()
    bench.plane.step()
    assert bench.judge.asked == [1]
    bench.judge.refused.clear()
    bench.clock.moment += 61_000_000
    bench.plane.step()
    assert (bench.phase, bench.judge.asked) == ("Steady", [1, 1])


def test_a_new_version_waits_for_a_check_of_what_is_served(bench: Bench) -> None:
    """With ``checked_within`` only a recent check without a mismatch lets the next version in."""
    bench.register()
    bench.deploy(checked_within="1h")
    bench.plane.step()
    assert bench.served == {1}  # the first has nothing to be held to
    bench.register()
    reasons = []
    hours = 3_600_000_000
    for values, mismatches, age in [
        (None, 0, 0), (0, 0, 0), (100, 3, 0), (100, 0, 2 * hours), (100, 0, 0)
    ]:  # fmt: skip
        if values is not None:
            save_check(bench.platform.home, bench.platform.clock, "s", values, mismatches)
        bench.clock.moment += age + 61_000_000
        bench.plane.step()
        reasons.append(bench.message)
    assert "have not been checked" in reasons[0]
    assert "found no served values to compare" in reasons[1]
    assert "3 of 100 served features of s" in reasons[2]
    assert "more than 1h ago" in reasons[3]
    assert (bench.served, bench.phase, bench.judge.asked) == ({2}, "Steady", [1, 2])


def test_a_check_with_unchecked_columns_lets_no_version_in(bench: Bench) -> None:
    """The other columns had no mismatch."""
    bench.register()
    bench.deploy(checked_within="1h")
    bench.plane.step()
    bench.register()
    save_check(bench.platform.home, bench.platform.clock, "s", 100, 0, unchecked=["v__x"])
    bench.plane.step()
    assert "could not recompute v__x" in bench.message
    assert bench.served == {1}


def test_chores_are_done_while_an_action_fails(
    bench: Bench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An actor that cannot start, for days perhaps, keeps nobody from looking after the lake."""

    def refuse(name: str) -> None:
        raise Unavailable(f"{name} does not start")

    monkeypatch.setattr(bench.world, "start", refuse)
    with pytest.raises(Unavailable):
        bench.plane.step()
    assert bench.chored == 1


def test_a_version_that_no_replica_can_load_is_taken_back(steady: Bench) -> None:
    """If the replicas refuse a version, the one before is pushed again: RolledBack."""
    steady.register()
    steady.world.unloadable[steady.gallery.get(FAMILY, 2).digest] = "no such operator"
    steady.plane.step()
    assert (steady.phase, steady.served) == ("RolledBack", {1})
    assert "no such operator" in steady.message


def test_a_target_that_moves_mid_flight_supersedes(bench: Bench) -> None:
    """A version that is overtaken before it is steady gives way, and the history says so."""
    bench.register()
    bench.deploy()
    bench.world.count = None
    bench.plane.step()
    assert bench.phase == "Staging"
    bench.register()
    bench.plane.step()
    bench.world.count = 2
    bench.plane.step()
    phases = [e.data["to"] for e in bench.catalog.events("Deployment", "fraud") if "to" in e.data]
    assert "Superseded" in phases
    assert (bench.phase, bench.served) == ("Steady", {2})


def test_replicas_that_forgot_are_told_again(steady: Bench) -> None:
    """A replaced replica that holds nothing gets the desired state once more."""
    steady.world.simulate_restart()
    steady.plane.step()
    assert (steady.phase, steady.served) == ("Steady", {1})


def test_a_silent_serve_degrades_and_recovers(steady: Bench) -> None:
    """While Serve does not answer the deployment is Degraded; when it does, Steady again."""
    steady.world.count = None
    steady.plane.step()
    assert steady.phase == "Degraded"
    steady.world.count = 2
    steady.plane.step()
    assert steady.phase == "Steady"


def test_going_back_to_the_version_before_needs_no_validation(steady: Bench) -> None:
    """Rolling back is a pointer move: the version that was steady before is not tried again."""
    steady.register()
    steady.plane.step()
    steady.gallery.move_alias(FAMILY, "champion", 1, 2)
    steady.plane.step()
    assert (steady.phase, steady.served, steady.judge.asked) == ("Steady", {1}, [1, 2])


def test_a_deleted_deployment_is_no_longer_served(steady: Bench) -> None:
    """Deleting a deployment takes its model from the replicas."""
    stored = steady.catalog.get("Deployment", "fraud")
    steady.catalog.write([Delete("Deployment", "fraud", stored.version)])
    steady.plane.step()
    assert steady.served == set()


def test_a_restarted_plane_goes_on_where_the_last_one_was(steady: Bench) -> None:
    """A plane made anew from the same files finds nothing to do."""
    assert steady.make_plane().step() == {}


def test_the_committer_of_predictions_always_runs(bench: Bench) -> None:
    """The writer of prediction logs is started even before anything is applied."""
    bench.plane.step()
    assert bench.world.actors() == {PREDICTION_WRITER_NAME}


def test_two_deployments_of_one_name_do_not_fight() -> None:
    """The first deployment by name owns a model's public name; the other one is told."""
    a = VersionCandidate(1, "a" * 64)
    wanted = tuple(Deployment(name, "m", "shop.m", 1) for name in ("b", "a"))
    observed = ObservedCluster(targets={"a": a, "b": a}, replicas=())
    actions = reconcile(DesiredCluster(wanted), observed, 0)
    said = {r.deployment: r.progress.message for r in actions if isinstance(r, Remember)}
    assert "already uses the model name" in said["b"]


def test_actors_are_started_and_stopped_by_name() -> None:
    """Missing actors are started, unwanted ones are stopped."""
    actions = reconcile(
        DesiredCluster(actors=frozenset("ab")), ObservedCluster(actors=frozenset("bc")), 0
    )
    assert actions == (StartActor("a"), StopActor("c"))


def test_changed_services_are_pushed() -> None:
    """New feature services reach the replicas even if no model changed."""
    actions = reconcile(
        DesiredCluster(services="new"), ObservedCluster(pushed=(), pushed_services="old"), 0
    )
    assert actions == (Push((), "new"),)


def test_progress_survives_the_catalog() -> None:
    """What the loop remembers is the same after a trip through a status."""
    progress = RolloutProgress(
        phase="Degraded",
        generation=3,
        target=VersionCandidate(2, "b" * 64),
        serving=VersionCandidate(1, "a" * 64),
        verdict=ValidationVerdict("why", "hint", again=True),
        since=5,
        message="m",
        operator_message="o",
        hint="h",
    )
    assert progress_from_status(status_from_progress(progress, 7, Status())) == progress
    assert (
        progress_from_status(
            status_from_progress(replace(progress, verdict=None), 7, Status())
        ).verdict
        is None
    )


def test_replicas_are_told_what_a_model_takes_and_how_much_it_matters(bench: Bench) -> None:
    """The bytes measured when it was made, and its project's tier; a new tier is pushed."""
    package = bench.folder / "measured"
    package.mkdir()
    profile = {"resident_bytes": 123_456.0}
    digest = bench.artifacts.put(package)
    bench.gallery.create(ModelVersion(family=FAMILY, digest=digest, service="s", profile=profile))
    deployment = make("Deployment", "fraud", {"family": FAMILY, "version": 1}, project="shop")
    bench.catalog.write([Put(deployment, 0), Put(make("Project", "shop", {"tier": 2}), 0)])
    bench.plane.step()
    version = bench.catalog.get("Project", "shop").version
    bench.catalog.write([Put(make("Project", "shop", {"tier": 1}), version)])
    bench.plane.step()
    told = [(model.bytes, model.tier) for push in bench.world.pushes for model in push.models]
    assert told == [(123_456, 2), (123_456, 1)]


def test_a_part_of_a_version_is_served_from_its_own_folder(bench: Bench) -> None:
    """Another part is another candidate, which is checked before it is served."""
    for part in ("item", "query"):
        (bench.folder / "towers" / part).mkdir(parents=True)
        (bench.folder / "towers" / part / "model").write_text(part)
    digest = bench.artifacts.put(bench.folder / "towers")
    bench.gallery.create(ModelVersion(family=FAMILY, digest=digest, service="s"))
    for part in ("item", "query"):
        bench.deploy(version=1, part=part)
        bench.plane.step()
        (model,) = bench.world.pushes[-1].models
        assert (model.version, model.digest) == (1, f"{digest}/{part}")
        assert (Path(model.path) / "model").read_text() == part
    assert bench.judge.asked == [1, 1]
