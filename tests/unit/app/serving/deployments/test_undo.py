"""A rollback names its target, and can be repeated safely."""

from __future__ import annotations

import random
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tondo.app.catalog.changes import Put
from tondo.app.catalog.deployment_status import (
    RolloutProgress,
    ValidationVerdict,
    progress_from_status,
)
from tondo.app.catalog.history import undo_reason
from tondo.app.catalog.resources import make
from tondo.app.control.service import ControlService
from tondo.app.errors import Conflict
from tondo.features.durations import HOUR
from tondo.serving.arms.evidence import Tally
from tondo.training.gallery import aliases_of

ROLLOUT = {"shadow": "1h", "steps": [50, 100], "every": "1h"}


class Bench(ControlBench):
    """A staged deployment that serves version 1, by the alias or by its number."""

    def __init__(self, folder: Path, is_pinned: bool = False) -> None:
        super().__init__(folder)
        self.is_pinned = is_pinned
        self.world.tallies = dict.fromkeys(("champion", "shadow", "canary"), Tally(requests=1_000))
        self.deploy(rollout=ROLLOUT)
        self.point_to(self.register(champion=False))
        self.plane.step()

    @property
    def current(self) -> int | None:
        if self.is_pinned:
            return self.catalog.get("Deployment", "fraud").resource.spec["version"]
        return aliases_of(self.gallery.history(FAMILY)).get("champion")

    def point_to(self, version: int) -> None:
        if self.is_pinned:
            self.deploy(version=version, rollout=ROLLOUT)
        else:
            self.gallery.move_alias(FAMILY, "champion", version, self.current)

    def settle(self) -> None:
        for _ in range(4):
            self.clock.moment += HOUR
            self.plane.step()

    def roll_out(self, count: int = 1) -> None:
        for _ in range(count):
            self.point_to(self.register(champion=False))
            self.settle()

    def add_follower(self) -> None:
        self.catalog.write([Put(make("Deployment", "twin", {"family": FAMILY, "model": "t"}), 0)])
        self.plane.step()

    def progress(self, name: str = "fraud") -> RolloutProgress:
        return progress_from_status(self.catalog.get("Deployment", name).status)

    def undo(self, old: int | None = None, new: int | None = None, name: str = "fraud") -> Any:
        """Goes past the loop, as the command line does while the platform is down."""
        service = ControlService(self.catalog, self.gallery, dict)
        return service.undo_rollout(name, "worse", "ann", old, new)

    def order(self, order: str) -> None:
        self.plane.ask("rollout", {"name": "fraud", "order": order, "reason": "a test"})


@pytest.fixture(params=["alias", "pin"])
def bench(tmp_path: Path, request: pytest.FixtureRequest) -> Bench:
    return Bench(tmp_path, request.param == "pin")


@pytest.mark.sampled
@pytest.mark.parametrize("seed", range(30))
def test_interleaved_undos_agree_with_a_reference(tmp_path: Path, seed: int) -> None:
    """The reference knows only what people asked for, and what had all traffic."""
    generator, bench = random.Random(seed), Bench(tmp_path, is_pinned=seed % 3 == 2)
    names = ["fraud"]
    if seed % 3 == 0:
        bench.add_follower()
        names.append("twin")
    current, undone, bad, served = 1, None, set[int](), {name: [1] for name in names}
    promoted, owes_stages = [1], set[int]()
    for _ in range(70):
        action = generator.choice(["new", "again", "undo", "undo", "stale", "step", "step", "wait"])
        name = generator.choice(names)
        if action == "new" or (action == "again" and bad):
            is_new = action == "new"
            current = bench.register(champion=False) if is_new else generator.choice(sorted(bad))
            bench.point_to(current)
            promoted.append(current)
            bad.discard(current)
            owes_stages.add(current)
            undone = None
        elif action == "undo":
            good = [v for v in served[name] if v in promoted[:-1]]
            if undone is not None:
                result = bench.undo(name=name)
                assert (result["from"], result["to"], result["nothingToDo"]) == (
                    undone,
                    current,
                    True,
                )
            elif not good:
                with pytest.raises(Conflict, match="no previous version"):
                    bench.undo(name=name)
            else:
                result = bench.undo(generator.choice([None, current]), name=name)
                assert result == {"from": current, "to": max(good, key=promoted.index)}
                undone, current = current, result["to"]
                while promoted[-1] != current:
                    bad.add(promoted.pop())
                served = {each: [v for v in served[each] if v not in bad] for each in names}
                owes_stages.discard(current)
                if len(names) > 1:  # the other deployment follows at once
                    bench.world.count = 2
                    bench.plane.step()
        elif action == "stale" and (others := [*sorted(bad), *promoted[:-1]]):
            if (version := generator.choice(others)) in bad:
                assert bench.undo(version, name=name)["nothingToDo"]
            else:
                with pytest.raises(Conflict, match=f"is {current}, not {version}"):
                    bench.undo(version, name=name)
        elif action in ("step", "wait"):
            bench.world.count = generator.choice([2, 2, 2, None])  # an outage delays loading
            bench.clock.moment += HOUR * (action == "wait")
            bench.plane.step()
            if bench.phase == "Canary":
                owes_stages.discard(current)
                if generator.random() < 0.2:
                    bench.order("abort")
        assert bench.current == current
        assert bench.progress().primary_version.version not in bad
        if bench.phase == "Steady" and bench.progress().serving.version == current:
            assert current not in owes_stages
        for each in names:
            if (progress := bench.progress(each)).phase == "Steady":
                served[each].append(progress.serving.version)


def test_going_further_back_needs_a_version(bench: Bench) -> None:
    """The hint names it. It is validated, but has no stages and ignores the error budget."""
    bench.roll_out(2)
    assert bench.undo() == {"from": 3, "to": 2}
    bench.plane.step()
    assert "tondo rollout undo fraud --from 2 --to 1" in bench.undo()["hint"]
    bench.judge.asked.clear()
    assert bench.undo(2, 1) == {"from": 2, "to": 1}
    assert bench.progress().is_rollback
    bench.plane.step()
    assert (bench.phase, bench.served, bench.judge.asked) == ("Steady", {1}, [1])
    assert bench.undo(2, 1)["nothingToDo"]
    assert bench.undo(None, 1)["nothingToDo"]


def test_a_rollback_finishes_before_the_next_rollout(bench: Bench) -> None:
    """Even that of the version that was rolled back, which begins again with validation."""
    bench.roll_out()
    bench.undo()
    bench.point_to(2)
    bench.judge.asked.clear()
    bench.plane.step()
    progress = bench.progress()
    assert (progress.phase, progress.serving.version, bench.judge.asked) == ("Shadow", 1, [2])
    assert not progress.is_rollback


def test_an_abort_does_not_cancel_a_rollback(bench: Bench) -> None:
    bench.roll_out()
    bench.undo()
    with pytest.raises(Conflict, match="already being rolled back"):
        bench.order("abort")


def test_only_proven_versions_can_be_named(bench: Bench) -> None:
    """Not one that failed its stages, was rolled back, was never promoted, or was pruned."""
    bench.point_to(bench.register(champion=False))
    bench.plane.step()
    bench.order("abort")
    bench.roll_out(3)
    bench.undo()
    bench.plane.step()
    bench.register(champion=False)
    bench.gallery.prune([(FAMILY, 1)])
    for version, reason in {1: "pruned", 2: "proven", 5: "rolled back", 6: "proven"}.items():
        with pytest.raises(Conflict, match=reason):
            bench.undo(None, version)
    assert bench.current == 4


def test_a_refused_rollback_can_be_abandoned(bench: Bench) -> None:
    bench.roll_out(2)
    bench.judge.refused[1] = ValidationVerdict("a byte is wrong")
    bench.undo(3, 1)
    bench.plane.step()
    assert (bench.phase, bench.served) == ("Degraded", {3})
    assert "undo fraud --from 1 --to 3" in bench.progress().hint
    assert bench.undo()["nothingToDo"]
    bench.undo(1, 3)
    assert bench.undo()["nothingToDo"]
    bench.plane.step()
    assert (bench.phase, bench.served) == ("Steady", {3})


def test_a_return_by_other_means_is_not_undone(bench: Bench) -> None:
    """Someone has promoted the former version, or an earlier release has rolled back to it."""
    bench.roll_out()
    bench.point_to(1)
    for _ in range(2):
        assert bench.undo() == {"from": 2, "to": 1, "nothingToDo": True, "hint": ""}
        bench.plane.step()


def test_leaving_an_alias_for_a_pin_is_undone_once(tmp_path: Path) -> None:
    """By either command."""
    bench = Bench(tmp_path)
    bench.roll_out()
    bench.deploy(version=bench.register(champion=False))
    bench.plane.step()
    assert bench.undo() == {"from": 3, "to": 2}
    assert bench.undo()["nothingToDo"]
    bench.deploy(version=3)
    bench.plane.step()
    version = bench.catalog.get("Deployment", "fraud").version
    following = Put(make("Deployment", "fraud", {"family": FAMILY}), version)
    bench.catalog.write([following], "bob", undo_reason("generation 1"))
    assert bench.undo()["nothingToDo"]
    assert bench.current == 2
