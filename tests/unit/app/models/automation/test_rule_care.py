"""Rules keep to their project, to what people decided, and to what works."""

from __future__ import annotations

from collections import Counter
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY
from tests.support.app.rule_bench import Ruled
from tondo.app.catalog.changes import Put
from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.resources import Status, make
from tondo.app.catalog.run_status import build_run_status
from tondo.app.catalog.version_checks import VersionCheck
from tondo.app.control.service import ControlService
from tondo.app.errors import Unavailable
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.monitoring.alerts.service.alerting import list_alerts
from tondo.features.durations import DAY, HOUR, MILLISECOND, MINUTE
from tondo.training.gallery import Lineage, ModelVersion


@pytest.fixture
def bench(tmp_path: Path) -> Ruled:
    return Ruled(tmp_path)


def put(bench: Ruled, kind: str, name: str, spec: dict[str, Any], project: str = "") -> None:
    """Writes a resource that does not exist yet."""
    bench.catalog.write([Put(make(kind, name, spec, project=project), 0)])


def version_of(family: str, **more: Any) -> ModelVersion:
    return ModelVersion(family=family, digest="a" * 64, service="s", **more)


@pytest.mark.parametrize(
    ("project", "given", "acts"),
    [
        ("", "*", True),
        ("shop", "*", True),
        ("shop", "shop.*", True),
        ("ads", "*", False),
        ("ads", "shop.frau?", False),
        ("ads", FAMILY, False),
    ],
)
def test_a_pattern_stays_within_the_project(
    project: str, given: str, acts: bool, bench: Ruled
) -> None:
    """Of the rule, if it has one. Nobody's project is that of a family that was never applied."""
    put(bench, "ModelFamily", FAMILY, {"service": "s"}, "shop")
    bench.register()
    bench.deploy(project="shop", version=1)
    bench.rule(project=project, given=given, when="version", then="retire")
    bench.register()
    bench.gallery.create(version_of("new.family"))
    assert bench.look() is acts
    assert (bench.catalog.find("Deployment", "fraud") is None) is acts


@pytest.mark.parametrize("action", ["deploy", "retire"])
def test_a_rule_leaves_the_deployments_of_others(action: str, bench: Ruled) -> None:
    """Another project may serve the same model."""
    put(bench, "ModelFamily", FAMILY, {"service": "s"}, "shop")
    bench.register()
    for project in ("shop", "ads"):
        put(
            bench,
            "Deployment",
            project,
            {"family": FAMILY, "version": 1, "model": project},
            project,
        )
    bench.rule(project="shop", when="version", then=action)
    bench.register()
    assert bench.look()
    changed = [e.name for e in bench.catalog.events("Deployment") if e.actor == "Rule/rule"]
    assert changed == ["shop"]


@pytest.mark.parametrize(
    ("change", "reads_on"),
    [
        ({"budget": 7}, True),
        ({"only_if": "version > 0"}, True),
        ({"given": "shop.*"}, False),
        ({"labels": {}}, True),
    ],
)
def test_a_changed_rule_misses_nothing(
    change: dict[str, Any], reads_on: bool, bench: Ruled
) -> None:
    """If it looks at the same as before, it goes on where it was, also after a restart."""
    spec = {"when": "version", "budget": 9}
    bench.rule(**spec)
    bench.look()
    bench.register()
    bench.rule(**{**spec, **change})
    bench.restart()
    assert bench.look() is reads_on


@pytest.mark.parametrize("before", ["schedule", "alert", "rolled_out", "champion"])
def test_a_rule_can_change_to_another_event(before: str, bench: Ruled) -> None:
    """Its place among the events before says nothing about the new ones."""
    bench.clock.moment = 900 * DAY
    bench.register()
    for name in ("a", "b", "c"):
        put(bench, "Deployment", name, {"family": "shop.churn", "model": name})
    bench.rule(when=before, cron="0 3 * * *" if before == "schedule" else "")
    bench.look()
    bench.rule(when="version")
    bench.look()
    bench.register(champion=False)
    assert bench.look()


def test_a_changed_rule_misses_no_time(bench: Ruled) -> None:
    """A time that passed before the change, while the platform was down, still counts."""
    bench.register()
    spec = {"when": "schedule", "cron": "0 3 * * *", "then": "retrain", "cool_down": 0}
    bench.rule(**spec)
    bench.look()
    bench.clock.moment += DAY
    bench.rule(**spec, budget=9)
    bench.restart()
    assert bench.look()
    assert not bench.look()


@pytest.mark.parametrize("change", [{"dry_run": True}, {"then": "alert"}, {"given": "shop.churn"}])
def test_a_changed_rule_drops_what_it_no_longer_wants(change: dict[str, Any], bench: Ruled) -> None:
    """An action that could not be finished before the change is not done afterwards."""

    def down(asked: RunRequest) -> None:
        raise Unavailable("the platform is down")

    spec = {"when": "version", "then": "retrain"}
    bench.train = down
    bench.restart()
    bench.rule(**spec)
    bench.register()
    bench.look()
    bench.train = bench.trained.append
    bench.rule(**{**spec, **change})
    bench.restart()
    assert not bench.look()
    assert bench.trained == []


def test_an_action_that_fails_holds_up_no_other_model(bench: Ruled) -> None:
    """It is tried again some times; an outage of the platform does not count."""
    tried: list[str] = []
    errors: dict[str, Exception] = {"shop.bad": RuntimeError("the job is known")}

    def train(asked: RunRequest) -> None:
        tried.append(asked.family)
        if asked.family in errors:
            raise errors[asked.family]

    bench.train = train
    bench.restart()
    bench.rule(given="*", when="version", then="retrain")
    for family in ("shop.bad", "shop.good"):
        bench.gallery.create(version_of(family))
    for _ in range(9):
        bench.look()
    assert tried == ["shop.bad"] * 5 + ["shop.good"]
    orders = [e.data["order"] for e in bench.catalog.events("Rule") if e.action == "order"]
    assert orders == ["retrain", "failed", "retrain"]
    errors["shop.far"] = Unavailable("the platform is down")
    bench.gallery.create(version_of("shop.far"))
    for _ in range(9):
        bench.look()
    assert bench.why("Acted") == "TryingAgain: shop.far:1: the platform is down"


def test_a_clock_that_was_set_back_changes_little(bench: Ruled) -> None:
    """A new rule does not act on what was there before, and none waits until the old time."""
    bench.clock.moment = 900 * DAY
    bench.rule("times", when="schedule", cron="0 3 * * *")
    bench.rule("old", when="version", cool_down="1d", budget=1)
    bench.register()
    assert bench.look()
    bench.clock.moment = 100 * DAY
    bench.rule("new", when="version")
    assert not bench.look()
    bench.register()
    bench.clock.moment += DAY
    assert bench.look()
    raised = Counter(
        row["resource"] for row in list_alerts(bench.platform.home, bench.platform.clock)
    )
    assert raised == {"Rule/old": 2, "Rule/times": 1, "Rule/new": 1}


def test_a_small_correction_of_the_clock_repeats_no_time(bench: Ruled) -> None:
    """Clocks are corrected by fractions of a second every day."""
    bench.register()
    bench.rule(when="schedule", cron="0 3 * * *")
    bench.look()
    bench.clock.moment = DAY + 3 * HOUR
    assert bench.look()
    bench.clock.moment = DAY + 3 * HOUR - 5 * MILLISECOND
    assert not bench.look()
    bench.clock.moment = DAY + 3 * HOUR + MINUTE
    assert not bench.look()


@pytest.mark.parametrize("event", ["version", "champion"])
def test_a_champion_is_compared_with_the_one_before(event: str, bench: Ruled) -> None:
    """A training that promotes its version is soon over, and rules look later."""
    bench.register(auc=0.7)
    bench.rule(when=event, only_if="gain > 0.05 and champion.version == 1")
    bench.look()
    bench.register(auc=0.8)
    assert bench.look()
    bench.gallery.move_alias(FAMILY, "champion", 2, 2)
    bench.register(auc=0.81)
    assert not bench.look()
    assert "champion.version is 2" in bench.why("Waited")


def test_a_scheduled_rule_uses_the_current_champion(bench: Ruled) -> None:
    """A model that was just trained again is not too old, though the one before was."""
    bench.register()
    bench.rule(when="schedule", cron="0 3 * * *", only_if="champion.age > 5", then="retrain")
    bench.look()
    bench.clock.moment += 6 * DAY
    assert bench.look()
    bench.register()
    bench.clock.moment += 2 * DAY
    assert not bench.look()


def test_a_champion_event_fires_once(bench: Ruled) -> None:
    """A move of the alias to where it is already is no event."""
    bench.rule(when="champion")
    bench.register()
    bench.gallery.move_alias(FAMILY, "champion", 1, 1)
    bench.gallery.move_alias(FAMILY, "challenger", 1, None)
    bench.look()
    assert len(list_alerts(bench.platform.home, bench.platform.clock)) == 1


@pytest.mark.parametrize("action", ["deploy", "promote", "retire"])
def test_a_rule_respects_manual_reverts(action: str, bench: Ruled) -> None:
    """Not even if it looks at the same version every night."""
    bench.register()
    bench.register(champion=False)
    bench.deploy(version=1)
    bench.rule(when="schedule", cron="0 3 * * *", then=action)
    bench.look()
    bench.clock.moment += DAY
    assert bench.look()
    if action == "promote":
        assert bench.champion == 2
        bench.gallery.move_alias(FAMILY, "champion", 1, 2, actor="ann")
    else:
        bench.deploy(version=1)
    bench.clock.moment += DAY
    assert bench.look()
    assert bench.champion == 1
    assert bench.catalog.get("Deployment", "fraud").resource.spec["version"] == 1
    assert action != "promote" or "ann removed the champion alias" in bench.why("Acted")


@pytest.mark.parametrize("action", ["deploy", "promote"])
@pytest.mark.parametrize(
    ("moves", "acts"),
    [((2, 1), False), ((2, None), False), ((2, 1, 2, 1), False), ((1,), True), ((2, 3, 1), True)],
)
def test_only_the_last_word_on_a_version_counts(
    moves: tuple[int | None, ...], acts: bool, action: str, bench: Ruled
) -> None:
    """A version that gave way to a newer one was not taken back, though that one was."""
    for _ in range(3):
        bench.register(champion=False)
    bench.deploy(version=1)
    now = None
    for to in moves:
        bench.gallery.move_alias(FAMILY, "champion", to, now)
        now = to
    bench.rule(when="labelled", then=action)
    bench.gallery.label(FAMILY, 2, {"again": "yes"})
    bench.look()
    pinned = bench.catalog.get("Deployment", "fraud").resource.spec["version"]
    assert ((pinned if action == "deploy" else bench.champion) == 2) is acts


@pytest.mark.parametrize("action", ["deploy", "promote"])
def test_an_imported_version_waits_for_a_person(action: str, bench: Ruled) -> None:
    """Without rows, its gates compared it only elsewhere, with another champion."""
    bench.register()
    bench.deploy(version=1)
    bench.rule(when="version", then=action)
    lineage = Lineage(run_id="theirs", origin={"version": f"{FAMILY}:9", "held": ""})
    bench.gallery.create(version_of(FAMILY, lineage=lineage))
    bench.look()
    assert "was imported, and there are no rows to judge it by" in bench.why("Acted")
    assert bench.champion == 1
    assert bench.catalog.get("Deployment", "fraud").resource.spec["version"] == 1


def test_a_label_can_approve_a_version(bench: Ruled) -> None:
    """Labels come after the version, and are an event of their own."""
    bench.register()
    bench.rule(when="labelled", only_if="labels.approved == 'yes'", then="promote")
    bench.register(champion=False)
    assert not bench.look()
    bench.gallery.label(FAMILY, 2, {"approved": "no"})
    assert not bench.look()
    bench.gallery.label(FAMILY, 2, {"approved": "yes"})
    assert bench.look()
    assert bench.champion == 2


def test_a_refused_action_does_not_count(bench: Ruled) -> None:
    """It uses up neither the cool-down nor the budget."""
    for run, problem in (("bad", "auc 0.5"), ("good", "")):
        put(bench, "Run", run, {"model": FAMILY})
        detail = {"check": VersionCheck(None, "", problem_alone=problem).data()}
        bench.catalog.set_status("Run", run, build_run_status("Succeeded", "", 1, detail))
    bench.rule(when="version", then="promote", cool_down="1d", budget=1)
    bench.register(champion=False, run="bad")
    bench.look()
    bench.restart()
    bench.register(champion=False, run="good")
    bench.look()
    assert bench.champion == 2
    bench.register(champion=False)
    assert not bench.look()
    assert "cooling down" in bench.why("Waited")


def test_retiring_deletes_all_deployments_or_none(bench: Ruled) -> None:
    """The second one is needed, so the first one stays."""
    for name in ("a", "b"):
        put(bench, "Deployment", name, {"family": FAMILY, "model": name})
    put(bench, "Deployment", "c", {"family": "shop.churn", "fallback": {"model": "b"}})
    bench.rule(when="version", then="retire")
    bench.register()
    bench.look()
    assert bench.why("Acted") == f"Refused: {FAMILY}:1: Deployment/b is needed by Deployment/c"
    assert len(bench.catalog.list("Deployment")) == 3


def test_a_slow_poll_resumes(bench: Ruled) -> None:
    """The control loop has more to do than to apply rules, of which none is forgotten."""
    begin = bench.train

    def train(asked: RunRequest) -> None:
        begin(asked)
        bench.clock.moment += 400 * MILLISECOND

    bench.train = train
    bench.restart()
    for name in ("a", "b"):
        bench.rule(name, given="*", when="version", then="retrain")
    for number in range(5):
        bench.gallery.create(version_of(f"shop.m{number}"))
    counts = []
    while bench.look():
        counts.append(len(bench.trained))
    assert counts == [4, 7, 10]


def test_the_cost_does_not_grow_with_what_a_rule_did(
    bench: Ruled, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its earlier actions are read once, not for each event or look."""
    reads, events = [], bench.catalog.events

    def counted(kind: str | None = None, *given: Any, **named: Any) -> Any:
        reads.append(kind)
        return events(kind, *given, **named)

    monkeypatch.setattr(bench.catalog, "events", counted)
    bench.rule("done", given="*", when="version", budget=2)
    bench.rule("refused", given="*", when="version", then="deploy", budget=2)
    for number in range(12):
        bench.gallery.create(version_of(f"shop.m{number % 4}"))
        if number % 5 == 0:
            bench.look()
    bench.look()
    assert reads.count("Rule") == 2
    assert len(list_alerts(bench.platform.home, bench.platform.clock)) == 8
    orders = Counter(e.data["order"] for e in events("Rule", "refused") if e.action == "order")
    assert orders == {"deploy": 12, "failed": 12}


def test_a_check_may_outlive_its_rule(bench: Ruled) -> None:
    """The monitor's result is kept, though a rule on it was deleted meanwhile."""
    put(bench, "Monitor", "watch", {"family": FAMILY})
    put(bench, "Rule", "left", {"given": "watch"})
    status = serialize_status(Status(1, "Healthy", (), {"at": 5}))
    told = {"gone": (True, "x"), "left": (True, "it drifted")}
    service = ControlService(bench.catalog, bench.gallery, dict)
    service.record_check("watch", status, told)
    assert bench.catalog.get("Monitor", "watch").status.phase == "Healthy"
    assert bench.why("Acted", "left") == "drift: Monitor/watch: it drifted"
