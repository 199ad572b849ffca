"""Rules act on what happens: by the gates that people have, once, and with their reasons."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.support.app.control_bench import FAMILY
from tests.support.app.rule_bench import Ruled
from tests.support.deadly import Deadly, Killed
from tondo.app.catalog.changes import Put
from tondo.app.catalog.dependents import find_dependents
from tondo.app.catalog.resources import Resource, make, read_yaml
from tondo.app.catalog.run_status import build_run_status
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.monitoring.alerts.policy.findings import Alert
from tondo.app.monitoring.alerts.service.alert_store import AlertStore
from tondo.app.monitoring.alerts.service.alerting import list_alerts
from tondo.app.projects.apply.service.references import unknown_reference_warnings
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.training.gallery import Lineage, Metric, ModelVersion

BETTER = "not champion or metrics.auc > champion.metrics.auc + 0.01"


@pytest.fixture
def bench(tmp_path: Path) -> Ruled:
    return Ruled(tmp_path)


def test_rules_on_drift_mean_what_they_did(bench: Ruled) -> None:
    """A file from before there were other events changes nothing when it is applied again."""
    spec = {"given": "watch", "when": "drift", "then": "retrain", "cool_down": DAY, "budget": 4}
    spec |= {"budget_window": 30 * DAY, "min_share": 0.0, "dry_run": False}
    stored = Resource("Rule", "again", spec)
    text = "apiVersion: tondo/v1\nkind: Rule\nmetadata: {name: again}\nspec: {given: watch, %s}"
    for more in ("then: retrain", "when: , then: retrain, budget: "):
        (wanted,) = read_yaml(text % more, "")
        assert stored.is_identical_to(wanted)
    quick = make("Rule", "r", {"given": "m", "when": "version", "cool_down": None}).spec
    assert (quick["cool_down"], quick["budget"]) == (0, 100)


def test_a_better_version_is_promoted(bench: Ruled) -> None:
    """The reason has the numbers, for a version that was left out as well; Gallery has both."""
    bench.rule(when="version", only_if=BETTER, then="promote")
    champions = []
    for auc in (0.7, 0.705, 0.75, None):
        bench.register(champion=False, auc=auc)
        bench.look()
        champions.append(bench.champion)
    assert champions == [1, 1, 3, 3]
    assert bench.why("Acted") == f"promote: {FAMILY}:3: the version is now champion"
    assert "metrics.auc is missing, champion.metrics.auc is 0.75" in bench.why("Waited")
    move = bench.gallery.history(FAMILY)[-1]
    assert (move.actor, move.to) == ("Rule/rule", 3)
    assert "metrics.auc is 0.75, champion.metrics.auc is 0.7" in move.reason
    orders = [e.data for e in bench.catalog.events("Rule", "rule") if e.action == "order"]
    assert [(each["order"], each["of"]) for each in orders] == [
        ("promote", f"{FAMILY}:1"),
        ("promote", f"{FAMILY}:3"),
    ]


@pytest.mark.parametrize("action", ["deploy", "promote"])
def test_a_rule_serves_no_version_that_was_held(action: str, bench: Ruled) -> None:
    """Gates decide at the end of the training, after the version was registered."""
    bench.deploy(version=bench.register(champion=False))
    bench.rule(when="version", then=action)
    bench.catalog.write([Put(make("Run", "run-1", {"model": FAMILY}), 0)])
    bench.catalog.set_status("Run", "run-1", build_run_status("Running", "", 1, {}))
    bench.register(champion=False, run="run-1")
    for _ in range(2):
        assert not bench.look()
    bench.catalog.set_status(
        "Run", "run-1", build_run_status("Succeeded", "", 1, {"held": "auc 0.5"})
    )
    bench.restart()
    assert bench.look()
    assert EFFECTS[action](bench) == []
    assert bench.why("Acted") == f"Refused: {FAMILY}:2: the version failed its gates: auc 0.5"
    bench.register(champion=False)
    assert bench.look()
    assert len(EFFECTS[action](bench)) == 1


EFFECTS: dict[str, Callable[[Ruled], list[Any]]] = {
    "alert": lambda bench: list_alerts(bench.platform.home, bench.platform.clock),
    "deploy": lambda bench: changes_by_rule(bench),
    "promote": lambda bench: [m for m in bench.gallery.history(FAMILY) if m.actor == "Rule/rule"],
    "retire": lambda bench: changes_by_rule(bench),
    "retrain": lambda bench: sorted({asked.run_id for asked in bench.trained}),
}
"""What each action leaves behind each time that it is done."""


def changes_by_rule(bench: Ruled) -> list[Any]:
    """The deployments that a rule changed or deleted."""
    events = bench.catalog.events("Deployment")
    return [event.generation for event in events if event.actor == "Rule/rule"]


@pytest.mark.sampled
@pytest.mark.parametrize("action", EFFECTS)
def test_a_killed_loop_acts_once(
    action: str, bench: Ruled, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Wherever it dies, each of two versions has its effect, and none has it twice."""
    deadly, effect = Deadly(0), EFFECTS[action]
    changes = [(bench.catalog, name) for name in ("order", "set_status", "write")]
    for place, name in (
        *changes,
        *((bench.gallery, "move_alias"), (AlertStore, "tell"), (bench, "train")),
    ):
        monkeypatch.setattr(place, name, deadly.around(getattr(place, name)))
    bench.register()
    bench.rule(when="version", then=action, cool_down=0, budget=1_000)
    for moment in range(1, 100):
        bench.deploy(version=1)
        before = len(effect(bench))
        bench.register(champion=False)
        bench.register(champion=False)
        bench.restart()
        deadly.left = moment
        with suppress(Killed):
            bench.look()
        was_killed, deadly.left = deadly.left == 0, 0
        bench.restart()
        bench.look()
        assert len(effect(bench)) - before == (1 if action == "retire" else 2), moment
        if not was_killed:
            break
    assert 10 < moment < 99, "every moment had its death"


@pytest.mark.parametrize("action", ["deploy", "promote", "retire"])
def test_what_people_undo_stays_undone(
    action: str, bench: Ruled, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Also if the loop was killed before it could record that it had acted."""
    bench.register()
    bench.deploy(version=1)
    bench.rule(when="version", then=action)
    bench.look()
    bench.register(champion=False)
    with monkeypatch.context() as patch:
        patch.setattr(bench.catalog, "set_status", Deadly(3).around(bench.catalog.set_status))
        with pytest.raises(Killed):
            bench.look()
    assert len(EFFECTS[action](bench)) == 1
    if action == "promote":
        bench.gallery.move_alias(FAMILY, "champion", 1, 2)
    else:
        bench.deploy(version=1)
    bench.restart()
    assert bench.look()
    assert bench.champion == 1
    assert bench.catalog.get("Deployment", "fraud").resource.spec["version"] == 1


def test_nothing_is_lost_while_the_platform_is_down(bench: Ruled) -> None:
    """What happened before a rule was applied does not concern it, what happened later does."""
    bench.register(champion=False, auc=0.9)
    bench.rule(when="version", then="promote")
    bench.restart()
    assert not bench.look()
    assert bench.why("Waited") == "version: no matching event has occurred yet"
    bench.register(champion=False, auc=0.8)
    bench.restart()
    assert bench.look()
    assert (bench.champion, len(bench.gallery.history(FAMILY))) == (2, 1)
    bench.register(champion=False)
    bench.restart()
    assert bench.look()
    assert bench.champion == 3


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_changed_rule_does_not_look_back(bench: Ruled, is_restarted: bool) -> None:
    """What did not concern it then never will; what happened since its last look does."""
    bench.rule(given="shop.churn", when="version")
    for _ in range(3):
        bench.register()
        bench.look()
    if is_restarted:
        bench.restart()
    else:
        bench.register()
    bench.rule(given=FAMILY, when="version")
    bench.look()
    assert len(list_alerts(bench.platform.home, bench.platform.clock)) == (0 if is_restarted else 1)
    bench.rule(given=FAMILY, when="champion")
    assert not bench.look()
    bench.register()
    assert bench.look()


def test_what_happens_meanwhile_counts_once(bench: Ruled) -> None:
    """A version that is registered after the log's end was looked up, and before it is read."""
    log = bench.rules.feed.logs["version"]
    bench.rules.feed.logs = {"version": replace(log, latest=lambda: log.latest() - 1)}
    bench.rule(when="version", only_if="version != 3")
    bench.look()
    for _ in range(3):
        bench.register()
    bench.look()
    bench.rules.feed.logs = {"version": log}
    bench.look()
    assert len(list_alerts(bench.platform.home, bench.platform.clock)) == 2


def test_one_rule_covers_many_models(bench: Ruled) -> None:
    """By a pattern, and by the labels of their projects and deployments."""
    project = make("Project", "eta", {}, labels={"team": "eta"})
    deployment = make("Deployment", "d", {"family": FAMILY}, project="eta", labels={"kind": "risk"})
    bench.catalog.write([Put(project, 0), Put(deployment, 0)])
    bench.rule("pattern", given="shop.*", when="version")
    bench.rule("labels", given="*", labels={"team": "eta", "kind": "risk"}, when="version")
    bench.rule("others", given="*", labels={"team": "ads"}, when="version")
    bench.rule("other", given="shop.frauds", when="version")
    bench.register()
    bench.gallery.create(ModelVersion(family="ads.clicks", digest="a" * 64, service="s"))
    assert bench.look()
    assert {row["resource"] for row in list_alerts(bench.platform.home, bench.platform.clock)} == {
        "Rule/labels",
        "Rule/pattern",
    }


def test_what_a_rule_names_should_exist(bench: Ruled, tmp_path: Path) -> None:
    """A family, a monitor or a metric that does not is a warning with the place and a hint."""
    auc = (Metric("auc", 0.5),)
    with bench.platform.gallery_writer("test") as gallery:
        lineage = Lineage(parameters={"depth": 6})
        made = ModelVersion(family=FAMILY, digest="a" * 64, service="s", metrics=auc)
        gallery.create(replace(made, lineage=lineage))
    specs = [
        "{given: shop.*, when: version, only_if: metrics.auc > 0.7}",
        "{given: shop.frod, when: version}",
        "{given: shops.*, when: champion}",
        "{given: shop.*}",
        "{given: shop.*, when: version, only_if: champion.metrics.acu > 0.7}",
        "{given: shop.*, when: version, only_if: metrics.version > 0.7 or metrics.depth > 3}",
    ]
    head = "apiVersion: tondo/v1\nkind: Rule\nmetadata: {name: r%s}\nspec: %s\n"
    file = tmp_path / "rules.yaml"
    file.write_text("---\n".join(head % each for each in enumerate(specs)))
    found = unknown_reference_warnings(bench.platform, read_yaml(file.read_text(), str(file)))
    assert [str(line).removeprefix(f"{file}:") for line in found] == [
        "9:8: Rule/r1 references ModelFamily/shop.frod, which does not exist. "
        "Did you mean shop.fraud?",
        "14:8: Rule/r2 references ModelFamily/shops.*, which does not exist. "
        "Known names: shop.fraud.",
        "19:8: Rule/r3 references Monitor/shop.*, which does not exist. Known names: none.",
        "24:38: Rule/r4: unknown version attribute 'acu'. Did you mean auc?",
        "29:38: Rule/r5: 'depth' is not a metric. Known metrics: auc.",
        "29:38: Rule/r5: 'version' is not a metric. Known metrics: auc.",
    ]


def test_a_model_is_kept_while_a_rule_needs_it(bench: Ruled) -> None:
    """A rule by name, not one by pattern; a rule on drift needs its monitor."""
    family = make("ModelFamily", FAMILY, {"service": "s"})
    specs = [{"when": "version"}, {"given": "shop.*", "when": "version"}, {}]
    rules = [make("Rule", f"r{n}", {"given": FAMILY, **spec}) for n, spec in enumerate(specs)]
    assert find_dependents(family, rules) == ["Rule/r0"]
    monitor = make("Monitor", FAMILY, {"family": FAMILY})
    assert find_dependents(monitor, rules) == ["Rule/r2"]


def test_a_rule_keeps_within_its_limits(bench: Ruled) -> None:
    """A cool-down and a budget for each family, and a dry run that only says what it would do."""
    bench.rule(when="version", then="retrain", cool_down="1h", budget=2, budget_window="1d")
    said = []
    for wait in (0, MINUTE, HOUR, HOUR, DAY):
        bench.clock.moment += wait
        bench.register()
        said.append(bench.look() or bench.why("Waited").partition(", but ")[2])
    assert said == [
        True,
        "the last action was 0.0 h ago: cooling down for another 1.0 h",
        True,
        "2 actions in 1 d have used up the budget of 2",
        True,
    ]
    bench.rule(when="version", then="retrain", cool_down=0, dry_run=True)
    bench.register()
    assert not bench.look()
    assert bench.why("Waited").endswith("skipped the retrain action because this is a dry run")
    assert len(bench.trained) == 3


def test_a_rule_acts_at_its_times(bench: Ruled) -> None:
    """Once for each family; times that were missed count once, and a kill loses no family."""
    bench.clock.moment = 10 * DAY
    for family in ("shop.a", "shop.b", "shop.c"):
        bench.gallery.create(ModelVersion(family=family, digest="a" * 64, service="s"))
    old = "age > 12"
    bench.rule(given="shop.*", when="schedule", cron="0 3 * * *", only_if=old, then="retrain")
    assert not bench.look()
    bench.clock.moment += DAY
    assert not bench.look()
    assert "age is 1," in bench.why("Waited")
    bench.clock.moment += 12 * DAY
    begun = bench.train

    def killed_after(asked: RunRequest) -> None:
        begun(asked)
        if asked.family == "shop.b":
            raise Killed

    bench.train = killed_after
    bench.restart()
    with pytest.raises(Killed):
        bench.look()
    bench.train = begun
    bench.restart()
    assert bench.look()
    assert not bench.look()
    assert sorted({(asked.family, asked.run_id) for asked in bench.trained}) == sorted(
        {asked.family: (asked.family, asked.run_id) for asked in bench.trained}.values()
    )
    assert {asked.family for asked in bench.trained} == {"shop.a", "shop.b", "shop.c"}


def test_rules_hear_of_rollouts_and_alerts(bench: Ruled) -> None:
    """Of the version that was taken over or back, and of alerts that other rules did not raise."""
    for event in ("champion", "rolled_out", "rolled_back", "alert"):
        bench.rule(event, when=event)
    bench.register()
    bench.deploy()
    bench.plane.step()
    bench.register()
    bench.world.unloadable[bench.gallery.get(FAMILY, 2).digest] = "no such operator"
    bench.plane.step()
    spent = Alert("Deployment/fraud", "spent", "the error budget is spent")
    bench.alerts.note([spent], bench.clock.now(), deliver=False)
    bench.look()
    bench.look()
    texts = [
        row["text"]
        for row in list_alerts(bench.platform.home, bench.platform.clock)
        if row["kind"] == "rule"
    ]
    assert sorted(texts) == [
        f"{FAMILY}:1 became champion",
        f"{FAMILY}:1 is served by Deployment/fraud",
        f"{FAMILY}:2 became champion",
        f"{FAMILY}:2 triggered an alert on Deployment/fraud: the error budget is spent",
        f"{FAMILY}:2 was rolled back by Deployment/fraud",
    ]


def test_rules_read_nothing_while_nothing_happens(bench: Ruled) -> None:
    """Only what is new is read, and once for all rules."""
    reads = []
    log = bench.rules.feed.logs["version"]

    def after(position: int, limit: int) -> Any:
        reads.append(position)
        return log.after(position, limit)

    bench.rules.feed.logs = {"version": replace(log, after=after)}
    for name in ("a", "b", "c"):
        bench.rule(name, when="version", only_if="age > 1")
    bench.register()
    for _ in range(3):
        bench.look()
    reads.clear()
    bench.look()
    assert reads == []
    bench.register()
    bench.look()
    assert len(reads) == 1


def test_a_draft_triggers_no_rule(bench: Ruled) -> None:
    bench.rule(when="version", then="promote")
    bench.catalog.write([Put(make("Run", "run-1", {"model": FAMILY}), 0)])
    bench.catalog.set_status("Run", "run-1", build_run_status("Succeeded", "", 1, {"draft": True}))
    bench.register(champion=False, run="run-1")
    assert not bench.look()
    assert "but it is a draft" in bench.why("Waited")
    bench.register(champion=False)
    assert bench.look()
    assert bench.champion == 2
