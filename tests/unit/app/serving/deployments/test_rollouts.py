"""A new version takes over in stages, and is taken back if it does worse."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tondo.app.catalog.changes import Delete, Put
from tondo.app.catalog.production import production_version
from tondo.app.catalog.resources import Status, make
from tondo.app.catalog.run_status import build_run_status, save_run
from tondo.app.control.plan import plan
from tondo.app.control.service import ControlService
from tondo.app.errors import BadInput, Conflict, DefinitionError
from tondo.app.projects.apply.service.loading.paths import load_path
from tondo.app.serving.deployments.policy.rollout import (
    describe_score_shift,
    exceeds_rate,
    has_error_regression,
)
from tondo.features.durations import HOUR
from tondo.serving.arms.evidence import Tally

ROLLOUT = {"shadow": "1h", "steps": [5, 25, 100], "every": "2h"}
GOOD = Tally(requests=1_000)


class Rollouts(ControlBench):
    """A control plane with a deployment of version 1 that has a rollout."""

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.register()
        self.deploy(rollout=ROLLOUT)
        self.plane.step()
        self.world.tallies = {"champion": GOOD, "shadow": GOOD, "canary": GOOD}

    def pass_hours(self, hours: float) -> str:
        """Steps after that time; returns the phase."""
        self.clock.moment += int(hours * HOUR)
        self.plane.step()
        return self.phase

    def order(self, order: str, reason: str = "because") -> Any:
        """Gives an order as a person."""
        arguments = {"name": "fraud", "order": order, "reason": reason, "actor": "ann"}
        return self.plane.ask("rollout", arguments)

    @property
    def shares(self) -> list[Any]:
        """What the replicas were told last: version and share of each split."""
        return [dict(split.shares) for split in self.world.pushes[-1].splits]


@pytest.fixture
def bench(tmp_path: Path) -> Rollouts:
    """A deployment whose first version is served."""
    return Rollouts(tmp_path)


@pytest.fixture
def rolling(bench: Rollouts) -> Rollouts:
    """The same while a second version scores in the shadow."""
    bench.register()
    bench.plane.step()
    return bench


def test_the_first_version_needs_no_stages(bench: Rollouts) -> None:
    """There is nothing to compare it with."""
    assert (bench.phase, bench.served, bench.shares) == ("Steady", {1}, [])


def test_a_version_takes_over_in_stages(rolling: Rollouts) -> None:
    """Shadow, 5%, 25%, all: each after its time, and the last one is a pointer move."""
    seen = [(rolling.phase, rolling.shares)]
    for hours in (0.9, 0.1, 2, 1.9, 0.1):
        seen.append((rolling.pass_hours(hours), rolling.shares))
    assert seen == [
        ("Shadow", [{}]),
        ("Shadow", [{}]),
        ("Canary", [{"canary": 0.05}]),
        ("Canary", [{"canary": 0.25}]),
        ("Canary", [{"canary": 0.25}]),
        ("Steady", []),
    ]
    assert rolling.served == {2}
    phases = [e.data["to"] for e in rolling.catalog.events("Deployment", "fraud") if "to" in e.data]
    assert phases[-6:] == ["Validating", "Staging", "Shadow", "Canary", "Promoting", "Steady"]


@pytest.mark.parametrize(
    ("tally", "why"),
    [
        (Tally(requests=50, failed=10, reason="no such column"), "no such column"),
        (Tally(requests=500, degraded=50), "incomplete features"),
        (Tally(requests=500, late=100), "late"),
    ],
)
def test_a_worse_version_is_taken_back_at_once(rolling: Rollouts, tally: Tally, why: str) -> None:
    """Errors, degraded and late answers end a canary long before its time, with the reason."""
    assert rolling.pass_hours(1) == "Canary"
    rolling.world.tallies["canary"] = tally
    assert rolling.pass_hours(0.01) == "RolledBack"
    assert why in rolling.message
    assert (rolling.served, rolling.shares) == ({1}, [])
    assert rolling.pass_hours(10) == "RolledBack"


def test_what_goes_wrong_for_both_versions_stops_nobody(rolling: Rollouts) -> None:
    """While the store is away every answer is degraded, also those of the current version."""
    rolling.pass_hours(1)
    rolling.world.tallies = {
        "champion": Tally(500, degraded=400),
        "canary": Tally(500, degraded=400),
    }
    assert rolling.pass_hours(2) == "Canary"


def test_a_version_with_other_scores_is_stopped_by_the_shadow(bench: Rollouts) -> None:
    """A changed unit shows before a single answer is wrong; a little noise does not."""
    scores = np.random.default_rng(0).beta(2, 5, 2_000)
    near, far = (tuple(np.clip(scores * factor, 0, 1)) for factor in (1.02, 2.0))
    bench.register()
    bench.plane.step()
    bench.world.tallies = {"champion": Tally(2_000, scores=tuple(scores))}
    bench.world.tallies["shadow"] = Tally(2_000, scores=far)
    assert bench.pass_hours(1) == "RolledBack"
    assert "standard deviations" in bench.message
    bench.order("resume")
    bench.plane.step()
    bench.world.tallies["shadow"] = Tally(2_000, scores=near)
    assert bench.pass_hours(1) == "Canary"


def test_scores_that_differ_in_the_last_digit_are_the_same() -> None:
    """Trees give few distinct scores, and two seeds hardly ever the same ones."""
    current = np.random.default_rng(0).choice([0.12, 0.18, 0.31, 0.55], 150)
    assert describe_score_shift(tuple(current + 0.004), tuple(current), 0.1) == ""
    assert describe_score_shift(tuple(current + 1), tuple(current), 0.5) != ""
    assert describe_score_shift((0.32,) * 50, (0.31,) * 50, 0.5) == "", (
        "one request asked again and again"
    )
    assert describe_score_shift((), (), 0.5) == ""


def test_too_few_requests_are_inconclusive(rolling: Rollouts) -> None:
    """Without traffic nothing is known, so the share stays as it is until there is some."""
    rolling.world.tallies["shadow"] = Tally(requests=12)
    assert rolling.pass_hours(1) == "Inconclusive"
    assert "over 10 requests so far (100 required)" in rolling.message
    assert rolling.shares == [{}]
    rolling.world.tallies["shadow"] = GOOD
    assert rolling.pass_hours(0) == "Canary"


def test_people_pause_resume_and_promote(rolling: Rollouts) -> None:
    """Each order has effect at once and is on record with its reason."""
    rolling.pass_hours(1)
    rolling.order("pause", "a holiday")
    assert (rolling.pass_hours(100), rolling.shares) == ("Paused", [{"canary": 0.05}])
    assert "by ann: a holiday" in rolling.message
    rolling.order("resume")
    assert rolling.pass_hours(1.9) == "Canary"
    rolling.order("promote", "it is fine")
    rolling.plane.step()
    assert (rolling.phase, rolling.served) == ("Steady", {2})
    events = rolling.catalog.events("Deployment", "fraud")
    given = [(e.actor, e.data["order"], e.data["reason"]) for e in events if e.action == "order"]
    assert given[0] == ("ann", "pause", "a holiday")
    assert given[2] == ("ann", "promote", "it is fine")
    with pytest.raises(Conflict, match="no rollout to pause"):
        rolling.order("pause")


def test_a_paused_canary_is_still_watched(rolling: Rollouts) -> None:
    """Nobody has to be awake for a failing version to be taken back."""
    rolling.pass_hours(1)
    rolling.order("pause")
    rolling.world.tallies["canary"] = Tally(requests=50, failed=50)
    assert rolling.pass_hours(0.1) == "RolledBack"


def test_an_outage_takes_no_version_back(bench: Rollouts) -> None:
    """The time to load a version counts only while there are replicas to load it."""
    for count, phase in ((None, "Staging"), (2, "Shadow")):
        if count is None:
            bench.register()
        bench.world.count = count
        assert bench.pass_hours(0.1) == phase
        assert bench.pass_hours(0.1) == phase
    bench.order("promote")
    bench.world.count = None
    assert bench.pass_hours(0.1) == "Promoting"
    assert bench.pass_hours(5) == "Promoting"
    bench.world.count = 2
    assert bench.pass_hours(0) == "Steady"


def test_an_abort_during_validation_holds(bench: Rollouts) -> None:
    """The validation that was going on does not bring the version back."""
    passes = bench.judge.__class__.__call__

    def judged(judge: Any, family: str, candidate: Any) -> Any:
        bench.order("abort")
        return passes(judge, family, candidate)

    bench.judge.__class__ = type("Slow", (bench.judge.__class__,), {"__call__": judged})
    bench.register()
    bench.plane.step()
    assert (bench.phase, bench.served, bench.shares) == ("RolledBack", {1}, [])


def test_a_lost_push_is_repeated(rolling: Rollouts) -> None:
    """A replica that missed how requests are divided is told again."""
    missed, rolling.world._held = rolling.world._held, [{}, {}]
    rolling.world._held = [{m: replace(s, generation=1) for m, s in h.items()} for h in missed]
    before = len(rolling.world.pushes)
    rolling.plane.step()
    assert len(rolling.world.pushes) == before + 1
    assert rolling.plane.step() == {}


def test_a_changed_setting_begins_the_stage_again(rolling: Rollouts) -> None:
    """And a rollout that is removed lets the version take over, unless someone had paused it."""
    assert rolling.pass_hours(1) == "Canary"
    rolling.deploy(rollout={**ROLLOUT, "steps": [50, 100]})
    assert rolling.pass_hours(1.9) == "Canary"
    assert rolling.shares == [{"canary": 0.5}]
    assert rolling.pass_hours(1) == "Canary"
    rolling.order("pause")
    rolling.deploy()
    assert rolling.pass_hours(0) == "RolledBack"
    assert "removed from the deployment while paused" in rolling.message


def test_an_aborted_version_comes_back_only_when_told(rolling: Rollouts) -> None:
    """Abort returns to the version before; resume begins with the first stage again."""
    rolling.order("abort")
    assert rolling.pass_hours(10) == "RolledBack"
    rolling.order("resume")
    assert rolling.pass_hours(0) == "Shadow"


def test_after_a_rollback_the_version_before_is_in_production(bench: Rollouts) -> None:
    """So it is during the rollout. The alias names the new one, which hardly answers anybody."""
    bench.register()
    for order in ("abort", "resume", "promote"):
        bench.plane.step()
        assert production_version(bench.catalog, bench.gallery, FAMILY).version == 1
        bench.order(order)
    bench.plane.step()
    assert production_version(bench.catalog, bench.gallery, FAMILY).version == 2


def test_undo_moves_the_alias_back(rolling: Rollouts) -> None:
    """The version before is still loaded, so it answers at once; the alias says so too."""
    rolling.order("promote")
    rolling.plane.step()
    back = rolling.plane.ask("undo_rollout", {"name": "fraud", "reason": "worse", "actor": "ann"})
    assert back == {"from": 2, "to": 1}
    rolling.plane.step()
    assert (rolling.phase, rolling.served) == ("Steady", {1})
    last = rolling.gallery.history(FAMILY)[-1]
    assert (last.to, last.actor, last.reason) == (1, "ann", "undone to version 1: worse")


def test_undo_of_a_pinned_version_changes_the_deployment(bench: Rollouts) -> None:
    """A deployment that names a number gets the earlier number."""
    bench.register(champion=False)
    bench.deploy(version=1)
    bench.plane.step()
    bench.deploy(version=2)
    bench.plane.step()
    bench.plane.ask("undo_rollout", {"name": "fraud", "reason": "worse", "actor": "ann"})
    assert bench.catalog.get("Deployment", "fraud").resource.spec["version"] == 1


def test_a_newer_version_supersedes_one_on_its_way(rolling: Rollouts) -> None:
    """It begins with the first stage, and the one before leaves the replicas."""
    rolling.pass_hours(1)
    rolling.register()
    rolling.plane.step()
    versions = {m.name: m.version for m in rolling.world.pushes[-1].models}
    assert (rolling.phase, versions) == ("Shadow", {FAMILY: 1, f"{FAMILY}@shadow": 3})


def test_a_version_that_does_not_load_beside_is_taken_back(bench: Rollouts) -> None:
    """The replicas refuse it before it has scored anything."""
    bench.register()
    bench.world.unloadable[bench.gallery.get(FAMILY, 2).digest] = "no such operator"
    bench.plane.step()
    assert (bench.phase, bench.served) == ("RolledBack", {1})


def test_a_held_version_is_not_rolled_out(bench: Rollouts) -> None:
    """What training refused to promote needs a forced promotion first."""
    bench.register(champion=False, run="r2")
    status = build_run_status("Succeeded", "held", 1, {"held": "log loss 0.35 against 0.07"})
    save_run(bench.catalog, "r2", {"model": FAMILY}, status)
    bench.deploy(version=2, rollout=ROLLOUT)
    bench.plane.step()
    assert (bench.phase, bench.served) == ("Degraded", {1})
    assert "log loss 0.35" in bench.message
    bench.catalog.write([Delete("Run", "r2", bench.catalog.get("Run", "r2").version)])
    bench.order("resume")
    bench.plane.step()
    assert "the training run was deleted" in bench.message, "which does not help"
    bench.gallery.move_alias(FAMILY, "champion", 2, 1)
    bench.order("resume")
    assert bench.pass_hours(0) == "Shadow"


@pytest.mark.parametrize("tier", [2, 3])
def test_a_spent_error_budget_freezes_rollouts(bench: Rollouts, tier: int) -> None:
    """Of the first two tiers, until it has recovered or someone takes the responsibility."""
    bench.catalog.write([Put(make("Project", "shop", {"tier": tier}), 0)])
    bench.deploy(rollout=ROLLOUT, project="shop")
    bench.spent = {FAMILY}
    bench.register()
    bench.plane.step()
    if tier == 3:
        assert bench.phase == "Shadow"
        return
    assert (bench.phase, bench.served, bench.plane.step()) == ("Validating", {1}, {})
    assert "the error budget is exhausted" in bench.message
    bench.order("promote", "it mends the outage")
    assert bench.pass_hours(0) == "Shadow"
    bench.order("abort")
    bench.plane.step()
    bench.order("resume")
    assert bench.pass_hours(0) == "Validating"
    bench.spent = set()
    assert bench.pass_hours(0) == "Shadow"


def test_a_restarted_plane_continues_a_rollout(rolling: Rollouts) -> None:
    """The stage, its beginning and a pause are in the catalog."""
    rolling.pass_hours(1)
    assert rolling.make_plane().step() == {}
    rolling.order("pause")
    rolling.plane = rolling.make_plane()
    assert rolling.pass_hours(3) == "Paused"


@pytest.mark.parametrize(
    ("rollout", "what"),
    [
        ({"steps": [25, 5]}, "larger than the previous step"),
        ({"steps": [0]}, "greater than 0"),
        ({"abort_if": {"errors": 2}}, "less than or equal to 1"),
        ({"soak": "1h"}, "unknown field"),
    ],
)
def test_a_rollout_that_cannot_work_is_refused(rollout: dict[str, Any], what: str) -> None:
    """The error names the field."""
    with pytest.raises(BadInput, match=r"spec\.rollout") as caught:
        make("Deployment", "fraud", {"family": FAMILY, "rollout": rollout})
    assert what in caught.value.what


@pytest.mark.sampled
@pytest.mark.parametrize(("rate", "most"), [(0.01, 4), (0.2, 4)])
def test_repeated_looks_rarely_raise_a_false_alarm(rate: float, most: int) -> None:
    """Of 1,000 versions at exactly the allowed rate, about one is taken back in 2,000 requests."""
    hits = np.random.default_rng(0).random((1_000, 2_000)) < rate
    looks = range(20, 2_001, 20)
    counts = hits.cumsum(axis=1)[:, [look - 1 for look in looks]]
    alarms = [any(map(exceeds_rate, row, looks, [rate] * len(looks))) for row in counts.tolist()]
    assert sum(alarms) <= most
    worse = (np.random.default_rng(0).random((100, 2_000)) < 5 * min(rate, 0.1)).cumsum(axis=1)
    assert all(exceeds_rate(int(row[-1]), 2_000, rate) for row in worse)


def test_orders_work_while_the_platform_is_down(rolling: Rollouts) -> None:
    """The command line writes them itself, and the next control plane follows them."""
    ControlService(rolling.catalog, rolling.gallery, dict).rollout("fraud", "abort", "night", "ann")
    assert rolling.make_plane().step()
    assert rolling.phase == "RolledBack"
    assert rolling.catalog.get("Deployment", "fraud").status != Status()


@pytest.mark.parametrize(
    ("tier", "rollout", "what"),
    [
        (1, {"shadow": "0s"}, "has no shadow"),
        (1, {"steps": [100]}, "has no step below 100%"),
        (3, {"by": ["crad"]}, "no field 'crad'"),
    ],
)
def test_a_rollout_must_fit_its_model_and_tier(
    shop: Path, tier: int, rollout: dict[str, Any], what: str
) -> None:
    """Important models need every stage, and customers are known by a field of the request."""
    resources = [r for r in load_path(shop).resources if r.kind not in ("Deployment", "Project")]
    project = make("Project", "shop", {"tier": tier})

    def planned(spec: Any) -> list[str]:
        deployment = make("Deployment", "fraud", {"family": FAMILY, **spec}, project="shop")
        return [*map(str, plan([], [*resources, project, deployment]).warnings)]

    with pytest.raises(DefinitionError, match=what):
        planned({"rollout": rollout})
    assert planned({"rollout": {"by": ["card"]}}) == []
    assert len(planned({})) == (1 if tier == 1 else 0)


def test_errors_are_larger_only_if_that_is_certain() -> None:
    """However often they are looked at; the same requests show smaller differences."""
    random, looks = np.random.default_rng(0), range(100, 2_001, 100)
    usual = random.exponential(1.0, (200, 2_000))
    for paired, worse in ((True, 1.2), (False, 1.6)):
        same = usual * random.uniform(0.9, 1.1, usual.shape) if paired else usual[::-1]

        def alarms(new: Any, is_paired: bool = paired) -> int:
            rows = zip(new, usual, strict=True)
            return sum(
                any(has_error_regression(a[:n], b[:n], 0.05, is_paired=is_paired) for n in looks)
                for a, b in rows
            )

        assert alarms(same) == 0
        assert alarms(same * worse) > 190
    assert not has_error_regression(usual[0, :99] * 9, usual[0, :99], 0.05, is_paired=True), (
        "too few"
    )
