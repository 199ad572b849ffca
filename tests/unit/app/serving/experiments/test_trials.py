"""Experiments run on the replicas as arms of a split, beside each other but not in the way."""

from __future__ import annotations

from collections import Counter
from contextlib import nullcontext
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY, ControlBench
from tests.support.training.learnable_flights import flights_library
from tondo.app.catalog.changes import Put
from tondo.app.catalog.deployment_status import ValidationVerdict
from tondo.app.catalog.resources import make
from tondo.app.errors import Conflict, DefinitionError, Unavailable
from tondo.app.models.automation.service.periodic_tasks import AdaptationScheduler
from tondo.app.serving.deployments.policy.checks import check_experiments
from tondo.app.serving.experiments.policy.arms import find_free_offset
from tondo.app.times import format_time
from tondo.features.durations import HOUR, MINUTE
from tondo.serving.arms.evidence import Tally
from tondo.serving.arms.split import Assignment
from tondo.serving.models.desired import DesiredState

LABELS = ("control", "new")
ARMS = [{"name": "control", "share": 0.25}, {"name": "new", "version": 2, "share": 0.25}]


@pytest.fixture
def bench(tmp_path: Path) -> ControlBench:
    """A family whose first of three versions is deployed as two models."""
    bench = ControlBench(tmp_path)
    for number in range(3):
        bench.register(champion=number == 0)
    for model in ("fraud", "risk"):
        resource = make("Deployment", model, {"family": FAMILY, "model": model})
        bench.catalog.write([Put(resource, 0)])
    bench.plane.step()
    return bench


def ask(bench: ControlBench, name: str, **spec: Any) -> Any:
    """Asks for an experiment, and returns its status after a step."""
    known = bench.catalog.find("Experiment", name)
    resource = make("Experiment", name, {"model": "fraud", "arms": ARMS, **spec})
    bench.catalog.write([Put(resource, known.version if known else 0)])
    return step(bench, name)


def step(bench: ControlBench, name: str) -> Any:
    """The status of an experiment after a step."""
    bench.plane.step()
    return bench.catalog.get("Experiment", name).status


def message(status: Any) -> str:
    """What the owner is told."""
    return str(status.condition("Running").message)


def served(bench: ControlBench) -> dict[str, int]:
    """What the replicas should serve, by name."""
    return {model.name: model.version for model in pushed(bench).models}


def pushed(bench: ControlBench) -> DesiredState:
    """The state that the replicas received last."""
    return bench.world.pushes[-1]


def test_an_experiment_becomes_arms_of_a_split(bench: ControlBench) -> None:
    """Both arms are loaded beside the current version, and each gets its share of the units."""
    status = ask(bench, "e")
    assert status.phase == "Running"
    assert message(status) == (
        "control: version 1 for 0.25 of all units, new: version 2 for 0.25 of all units"
    )
    assert served(bench) == {"fraud": 1, "fraud@e.control": 1, "fraud@e.new": 2, "risk": 1}
    assert {m.arm for m in pushed(bench).models} == {"champion", "e.control", "e.new"}
    (split,) = pushed(bench).splits
    found = [Assignment(split).assign_arm([{"card": i}], ["card"]) for i in range(4_000)]
    shares = {arm: found.count(arm) / 4_000 for arm in set(found)}
    assert shares == pytest.approx({"champion": 0.5, "e.control": 0.25, "e.new": 0.25}, abs=0.03)
    count = len(bench.world.pushes)
    bench.plane.step()
    assert len(bench.world.pushes) == count


def test_experiments_of_one_layer_share_no_unit(bench: ControlBench) -> None:
    """A second one takes other units; a third has no room until one of them stops."""
    ask(bench, "a", layer="checkout")
    ask(bench, "b", layer="checkout", model="risk")
    first, second = (Assignment(split) for split in pushed(bench).splits)
    units = [[{"card": i}] for i in range(2_000)]
    both = [(first.assign_arm(unit, ["card"]), second.assign_arm(unit, ["card"])) for unit in units]
    assert {pair for pair in both if "champion" not in pair} == set()
    assert len(set(both)) == 4

    waiting = ask(bench, "c", layer="checkout")
    assert (waiting.phase, message(waiting)) == (
        "Waiting",
        "Experiment/a is already running on model fraud",
    )
    bench.catalog.write([Put(make("Deployment", "third", {"family": FAMILY}), 0)])
    waiting = ask(bench, "c", layer="checkout", model=FAMILY)
    assert message(waiting) == "not enough unallocated traffic in layer checkout (in use by a, b)"
    ask(bench, "a", layer="checkout", stop=bench.clock.now())
    assert step(bench, "c").phase == "Running"


def test_room_in_a_layer_is_used_again() -> None:
    """The first gap that is large enough is taken."""
    assert find_free_offset(0.2, [(0.5, 0.7), (0.0, 0.3)]) == pytest.approx(0.3)
    assert find_free_offset(0.3, [(0.5, 0.7), (0.0, 0.3)]) == pytest.approx(0.7)
    assert find_free_offset(0.4, [(0.5, 0.7), (0.0, 0.3)]) is None
    assert find_free_offset(1.0, []) == 0


def test_a_refused_version_is_never_served(bench: ControlBench) -> None:
    """Arms pass the same checks as every deployed version, once."""
    bench.judge.refused[2] = ValidationVerdict("it predicts something else", "Train it again.")
    status = ask(bench, "e")
    assert status.phase == "Refused"
    assert message(status) == "version 2 of arm new was refused: it predicts something else"
    asked = len(bench.judge.asked)
    bench.clock.moment += HOUR
    bench.plane.step()
    assert len(bench.judge.asked) == asked
    assert served(bench) == {"fraud": 1, "risk": 1}

    bench.judge.refused[2] = ValidationVerdict("the store is down", again=True)
    assert ask(bench, "e", layer="other").phase == "Waiting"
    bench.judge.refused.clear()
    assert step(bench, "e").phase == "Waiting"
    bench.clock.moment += MINUTE
    assert step(bench, "e").phase == "Running"


def test_an_experiment_begins_and_ends_in_time(bench: ControlBench) -> None:
    """Before and after its period, the current version answers everybody."""
    now = bench.clock.now()
    start, stop = format_time(now + HOUR), format_time(now + 2 * HOUR)
    assert ask(bench, "e", start=start, stop=stop).phase == "Waiting"
    bench.clock.moment += HOUR
    assert step(bench, "e").phase == "Running"
    bench.clock.moment += HOUR
    assert step(bench, "e").phase == "Stopped"
    assert served(bench) == {"fraud": 1, "risk": 1}
    assert pushed(bench).splits == ()


def test_a_rollout_comes_first(bench: ControlBench) -> None:
    """While a new version takes over in stages, the experiment pauses, and then goes on."""
    ask(bench, "e", arms=[{**ARMS[0], "version": 1}, {**ARMS[1], "version": 3}])
    resource = make("Deployment", "fraud", {"family": FAMILY, "model": "fraud", "rollout": {}})
    known = bench.catalog.get("Deployment", "fraud")
    bench.catalog.write([Put(resource, known.version)])
    bench.gallery.move_alias(FAMILY, "champion", 2, 1)
    assert "paused while Deployment/fraud rolls out" in message(step(bench, "e"))
    assert served(bench) == {"fraud": 1, "fraud@shadow": 2, "risk": 2}
    orders = {"name": "fraud", "order": "promote", "reason": "it is fine"}
    bench.plane.ask("rollout", orders)
    assert "version 3 for 0.25" in message(step(bench, "e"))
    assert served(bench)["fraud@e.new"] == 3


def test_a_new_version_ends_an_experiment_with_the_old_one(bench: ControlBench) -> None:
    """Arms that share all units would otherwise keep an urgent fix from everybody."""
    ask(bench, "e", arms=[{"name": "control"}, {"name": "new", "version": 2}])
    ask(bench, "seen", model="risk", shadow=True)
    bench.gallery.move_alias(FAMILY, "champion", 3, 1)
    status = step(bench, "e")
    assert (status.phase, message(status)) == (
        "Stopped",
        "Deployment/fraud now serves version 3 instead of version 1",
    )
    assert served(bench) == {"fraud": 3, "risk": 3, "risk@shadow": 2}


def test_an_experiment_waits_for_a_version_on_its_way(bench: ControlBench) -> None:
    """Otherwise it would end as soon as that one answers."""
    bench.world.count = None
    bench.gallery.move_alias(FAMILY, "champion", 3, 1)
    status = ask(bench, "e")
    assert (status.phase, message(status)) == (
        "Waiting",
        "Deployment/fraud is switching versions",
    )
    bench.world.count = 2
    assert "control: version 3 for 0.25" in message(step(bench, "e"))


def test_an_experiment_does_not_wait_for_a_refused_version(bench: ControlBench) -> None:
    """The version before it goes on answering, and is the control."""
    bench.judge.refused[3] = ValidationVerdict("it predicts something else")
    bench.gallery.move_alias(FAMILY, "champion", 3, 1)
    bench.plane.step()
    assert "control: version 1 for 0.25" in message(ask(bench, "e"))


def test_only_other_units_or_versions_begin_it_again(bench: ControlBench) -> None:
    """What is measured, and until when, may change while an experiment runs or after it."""
    began = ask(bench, "e").detail["began"]
    bench.clock.moment += HOUR
    later = {"metrics": [{"name": "latency_ms"}], "alpha": 0.1}
    assert ask(bench, "e", **later).detail["began"] == began
    status = ask(bench, "e", **later, stop=format_time(bench.clock.now()))
    assert (status.phase, status.detail["began"]) == ("Stopped", began)
    assert [v["version"] for v in status.detail["versions"]] == [1, 2]
    assert ask(bench, "e").phase == "Stopped"

    status = ask(bench, "e", arms=[ARMS[0], {**ARMS[1], "version": 3}])
    assert (status.phase, status.detail["began"]) == ("Running", bench.clock.now())


def test_the_next_experiment_mixes_the_arms(bench: ControlBench) -> None:
    """Whoever got the new version before is no likelier to get it again; others still do not."""
    found = []
    for number in range(2):
        name = f"e{number}"
        ask(bench, name, layer="checkout")
        (split,) = pushed(bench).splits
        found.append([Assignment(split).assign_arm([{"card": i}], ["card"]) for i in range(8_000)])
        ask(bench, name, layer="checkout", stop=bench.clock.now())
    cells = Counter(zip(*found, strict=True))
    arms = [(f"e0.{first}", f"e1.{second}") for first in LABELS for second in LABELS]
    assert {cell: cells[cell] for cell in arms} == pytest.approx(
        dict.fromkeys(arms, 1_000), abs=130
    )
    assert cells.keys() == {*arms, ("champion", "champion")}


def test_experiments_end_even_while_an_action_fails(
    bench: ControlBench, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An actor that cannot start does not keep a harmful version answering."""

    def refuse(name: str) -> None:
        raise Unavailable(f"{name} does not start")

    ask(bench, "e")
    bench.world.tallies = {"e.control": Tally(500), "e.new": Tally(500, failed=500)}
    bench.world.running.clear()
    monkeypatch.setattr(bench.world, "start", refuse)
    for _ in range(2):
        with pytest.raises(Unavailable):
            bench.plane.step()
    assert bench.catalog.get("Experiment", "e").status.phase == "Stopped"
    assert served(bench) == {"fraud": 1, "risk": 1}


def test_a_deployment_may_go_once_its_experiment_is_over(bench: ControlBench) -> None:
    """Until then, it is needed."""
    ask(bench, "e")
    fraud = {"kind": "Deployment", "name": "fraud"}
    with pytest.raises(Conflict, match="needed by Experiment/e"):
        bench.plane.ask("delete", fraud)
    ask(bench, "e", stop=bench.clock.now())
    bench.plane.ask("delete", fraud)
    assert bench.catalog.find("Deployment", "fraud") is None


def test_a_shadow_answers_nobody(bench: ControlBench) -> None:
    """Its version is loaded and scores requests, but has no share of them."""
    ask(bench, "e", shadow=True)
    assert served(bench) == {"fraud": 1, "fraud@shadow": 2, "risk": 1}
    (split,) = pushed(bench).splits
    assert (split.shadowed, dict(split.shares)) == (True, {})
    assert next(m.arm for m in pushed(bench).models if m.name == "fraud@shadow") == "shadow"


@pytest.mark.parametrize(
    ("service", "by", "why"),
    [
        ("late", [], ""),
        ("late", ["dest"], ""),
        ("late", ["carier"], "requests have no field 'carier'"),
        ("late_request_only", ["dest"], ""),
        ("late_request_only", [], "requests for flights have no key"),
        ("unknown", ["carier"], ""),
    ],
)
def test_a_unit_has_to_be_in_the_requests(service: str, by: list[str], why: str) -> None:
    """Otherwise, each request would get another version."""
    resources = [
        make("ModelFamily", "f", {"service": service}),
        make("Deployment", "d", {"family": "f", "model": "flights"}),
        make("Experiment", "e", {"model": "flights", "arms": ARMS, "by": by}),
    ]
    with pytest.raises(DefinitionError, match=why) if why else nullcontext():
        check_experiments(resources, flights_library())


def test_an_arm_that_fails_ends_the_experiment(bench: ControlBench) -> None:
    """As in a rollout, a few failures are chance, and many are not."""
    ask(bench, "e")
    bench.world.tallies = {"e.control": Tally(500), "e.new": Tally(500, failed=3)}
    assert step(bench, "e").phase == "Running"
    bench.world.tallies["e.new"] = Tally(500, failed=60, reason="division by zero")
    status = step(bench, "e")
    assert status.phase == "Stopped"
    assert message(status).startswith("new exceeded a guardrail: 60 of its 500 requests failed")
    assert served(bench) == {"fraud": 1, "risk": 1}


def test_shares_adapt_when_they_are_due(bench: ControlBench) -> None:
    """A running experiment is adapted each time; the replicas divide by the new shares."""
    ask(bench, "e", adapt=HOUR, metrics=[{"name": "latency_ms", "within": MINUTE}])
    started: list[str] = []
    chore = AdaptationScheduler(bench.catalog, bench.clock, lambda name: not started.append(name))
    assert not chore()
    bench.clock.moment += HOUR
    assert chore()
    assert not chore()  # not again while the job is at work, or after it has failed
    assert started == ["e"]

    given = {"name": "e", "shares": [0.05, 0.45], "why": "new is best with a probability of 99%"}
    bench.plane.ask("adapt_experiment", given)
    assert "new: version 2 for 0.45 of all units" in message(step(bench, "e"))
    (split,) = pushed(bench).splits
    assert dict(split.shares) == {"e.control": 0.05, "e.new": 0.45}
    bench.clock.moment += HOUR // 2
    assert not chore()
    bench.clock.moment += HOUR // 2
    assert chore()
