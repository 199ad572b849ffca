"""The check that a version passes before it gets callers, on each path to them."""

import warnings
from dataclasses import replace

import pytest

from tests.support.app.promotion_lab import FAMILY, TEST_START, Lab, deployment, orders, resource
from tests.support.training.trained import tried_here
from tondo.app.errors import Conflict, TondoError, Unavailable

pytestmark = [pytest.mark.thorough, pytest.mark.usefixtures("no_plots")]


@pytest.fixture(autouse=True)
def quickly_and_quietly():
    with tried_here(), warnings.catch_warnings():
        warnings.filterwarnings("ignore", module="tests|tondo")
        yield


@pytest.fixture
def lab(tmp_path):
    return Lab(tmp_path)


def three_versions(lab):
    """Version 1 is the champion. Both others beat it, and 3 beats 2."""
    lab.train(rounds=1, promote=True)
    assert all(lab.train(rounds=rounds)["promotable"] for rounds in (2, 30))


def checks(lab):
    with lab.platform.catalog() as catalog:
        return sorted(filter(None, (run.resource.spec["why"] for run in catalog.list("Run"))))


def export(lab, **options):
    file = lab.folder / f"{len(lab.store.models())}.tondo"
    key = lab.store.export_model(lab.train(**options), file)["key"]
    return {"family": FAMILY, "file": file, "trust": [key]}


def test_a_version_is_compared_with_the_champion_of_now(lab):
    three_versions(lab)
    lab.store.promote("p.m:3")
    assert checks(lab) == []
    numbers = f"auc {lab.auc(2):.4f} is worse than the champion's {lab.auc(3):.4f}"
    for _ in range(2):
        with pytest.raises(Conflict, match=numbers):
            lab.store.promote("p.m:2")
    assert (lab.champion, checks(lab)) == (3, ["check of version 2 against version 3"])


def test_a_better_version_and_a_former_champion_need_no_force(lab):
    three_versions(lab)
    for version in (2, 3, 1):
        lab.store.promote(f"p.m:{version}")
        assert lab.champion == version
    assert checks(lab) == ["check of version 3 against version 2"]


def test_a_version_held_by_one_champion_may_replace_a_weaker_one(lab):
    lab.train(rounds=1, promote=True)
    lab.train(rounds=30, promote=True)
    assert not lab.train(rounds=3)["promotable"]
    lab.store.promote("p.m:1")
    lab.store.promote("p.m:3")
    assert lab.champion == 3
    key = lab.store.export_model("p.m:3", file := lab.folder / "3.tondo")["key"]
    assert Lab(lab.folder / "other").store.import_model(FAMILY, file, trust=[key])["promotable"]


def test_versions_with_other_split_ends_are_compared_on_rows_new_to_both(lab):
    lab.train(rounds=1, promote=True)
    lab.train(rounds=2)
    lab.train(rounds=30, validate_until="2026-02-27T00:00Z", promote=True)
    with pytest.raises(Conflict, match="is worse than the champion's"):
        lab.store.promote("p.m:2")


def test_the_applied_gates_decide(lab):
    lab.train(rounds=2)
    lab.apply(gates="min_primary=0.9")
    with pytest.raises(Conflict, match=r"fails the gate of 0\.9"):
        lab.store.promote("p.m:1")
    lab.edit(gates="")
    result = lab.train(rounds=2, promote=True)
    assert (result["promoted"], lab.champion) == (False, None)
    assert "fails the gate of 0.9" in result["held"]
    lab.apply()
    lab.store.promote("p.m:1")


def test_a_relaxed_gate_frees_a_version_unless_its_own_was_never_applied(tmp_path):
    lab = Lab(tmp_path, gates="min_primary=0.9")
    assert not lab.train()["promotable"]
    lab.apply(gates="")
    lab.edit(gates="min_primary=0.95")
    assert not lab.train(rounds=3)["promotable"]
    with pytest.raises(Conflict, match=r"fails the gate of 0\.95"):
        lab.store.promote("p.m:2")
    lab.store.promote("p.m:1")


def test_an_unapplied_filter_cannot_hide_a_loss(tmp_path):
    """In city b, only ``a`` decides, so a single stump is perfect there and poor elsewhere."""
    rows = orders()
    lab = Lab(tmp_path, rows.assign(bad=rows.bad.where(rows.city != "b", rows.a > 0)))
    lab.train(rounds=30, promote=True)
    lab.edit(where="f.col('city') == 'b'")
    held = lab.train(promote=True)["held"]
    assert f"auc {lab.auc(2):.4f} is worse than the champion's {lab.auc(1):.4f}" in held
    with pytest.raises(Conflict, match="is worse"):
        lab.store.promote("p.m:2")
    lab.apply()
    lab.store.promote("p.m:2")
    assert checks(lab) == ["check of version 2 against version 1"]


@pytest.mark.parametrize("is_setting", [False, True])
def test_an_unapplied_split_cannot_hide_a_loss(tmp_path, is_setting):
    """The champion's inputs b and c mislead on the first two test days."""
    rows = orders()
    is_early = (rows.ts >= TEST_START) & (rows.ts < "2026-02-22")
    lab = Lab(tmp_path, rows.assign(**{n: rows[n].mask(is_early, -rows[n]) for n in "bc"}))
    lab.train(rounds=30, promote=True)
    lab.edit(options="columns={f'r__{n}': f.ref(f'r:{n}') * int(n == 'a') for n in 'abc'}")
    if not is_setting:
        lab.edit(split="TimeSplit(*zip(ends, (*ends[1:3], day(2, 22))))")
    result = lab.train(promote=True, **{"test_until": "2026-02-22T00:00Z"} if is_setting else {})
    assert result["value"] > result["champion"]["auc"]
    assert f"worse than the champion's {lab.auc(1):.4f}" in result["held"]


def test_a_limit_applies_to_the_applied_rows_even_for_a_first_version(tmp_path):
    lab = Lab(tmp_path, gates="min_primary=0.9")
    lab.edit(where="(f.col('a') > 1.5) | (f.col('a') < -1.5)")
    result = lab.train(promote=True)
    assert result["value"] > 0.9
    assert "fails the gate of 0.9" in result["held"]
    lab.edit(where="f.col('city') != 'b'")
    assert lab.train(rounds=30, promote=True)["promoted"]


@pytest.mark.parametrize(
    ("applied", "edit"),
    [
        ({}, {"where": "f.col('city') != 'b'"}),
        ({}, {"split": "TimeSplit(*zip(ends, (*ends[1:3], day(2, 27))))"}),
        ({}, {"label": "late"}),
        ({"where": "f.col('city') == 'nowhere'"}, {"where": "None"}),
    ],
)
def test_good_versions_of_an_unapplied_edit_need_no_force(tmp_path, applied, edit):
    lab = Lab(tmp_path, **applied)
    lab.edit(**edit)
    assert lab.train(rounds=1, promote=True)["promoted"]
    assert checks(lab) == []
    assert lab.train(rounds=30, promote=True)["promoted"]
    assert not lab.train(rounds=2, promote=True)["promoted"]
    with pytest.raises(Conflict, match="is worse"):
        lab.store.promote("p.m:3")


def test_a_new_deployment_is_no_way_around_a_hold(tmp_path):
    lab, staging = Lab(tmp_path / "p"), Lab(tmp_path / "s")
    lab.train(rounds=2), lab.train(rounds=30, promote=True)
    assert not lab.train(rounds=3)["promotable"]
    assert not lab.store.import_model(**export(staging, rounds=1))["promotable"]
    lab.train(rounds=60, promote=True)
    lab.apply(resources="".join(deployment(f"v{n}", n) for n in (1, 3, 4)))
    lab.settle()
    assert lab.progress("v1").serving.version == 1  # nothing has held it
    for progress in map(lab.progress, ("v3", "v4")):
        assert progress.serving is None
        assert f"worse than the champion's {lab.auc(5):.4f}" in progress.message
    lab.store.rollout("v3", "promote", reason="accepted", force=True)
    lab.settle()
    assert lab.progress("v3").serving.version == 3


def test_new_request_fields_hold_a_version_only_where_it_has_a_predecessor(tmp_path):
    lab = Lab(tmp_path)
    lab.train(promote=True)
    lab.apply(views="r, more")
    assert "needs the field d" in lab.train(rounds=30, promote=True)["held"]
    with pytest.raises(Conflict, match="request-change"):
        lab.store.promote("p.m:2")
    lab.apply(resources=deployment("next", 2))
    lab.settle()
    assert lab.progress("next").serving.version == 2
    lab.apply(project="{findings: {acknowledge: [request-change]}}")
    lab.store.promote("p.m:2")


def test_a_proven_leak_holds_only_a_model_that_reads_it(tmp_path):
    lab = Lab(tmp_path, views="r, past", delay="f.days(1)")
    assert "past:last_bad reads bad before" in lab.train(promote=True)["held"]
    with pytest.raises(Conflict, match="label-leak"):
        lab.store.promote("p.m:1")
    lab.apply(options="columns={n: f.ref(f'r:{n}') for n in 'abc'}")
    assert lab.train(promote=True)["promoted"]


def test_a_finding_that_became_an_error_holds_an_earlier_version(tmp_path):
    lab = Lab(tmp_path, rows=orders(count=600))
    assert lab.train()["promotable"]
    lab.apply(project="{findings: {error: [few-test-rows]}}")
    with pytest.raises(Conflict, match="treats its finding few-test-rows as an error"):
        lab.store.promote("p.m:1")
    with pytest.raises(TondoError, match="test rows"):
        lab.train(promote=True)
    assert lab.champion is None


@pytest.mark.parametrize(("use", "is_held"), [("", False), ("named", False), ("positional", True)])
def test_new_category_codes_hold_a_version_only_for_clients_that_send_codes(tmp_path, use, is_held):
    lab = Lab(tmp_path, views="r, where", resources=deployment("live"))
    lab.train(promote=True)
    lab.settle()
    for replica in lab.world._held:
        replica["live"] = replace(replica["live"], tensor_use=use)
    lab.settle()
    lab.store.ingest("orders", orders(seed=1, cities=["a"]))
    assert ("tensor-layout" in lab.train(rounds=30, promote=True).get("held", "")) == is_held


def test_reordered_columns_are_held(lab):
    lab.train(promote=True)
    lab.apply(options="columns={f'r__{n}': f.ref(f'r:{n}') for n in 'cba'}")
    assert "tensor-layout" in lab.train(rounds=30, promote=True)["held"]


def test_a_pinned_deployment_checks_its_version_and_can_be_forced(tmp_path):
    lab = Lab(tmp_path, resources=deployment("pin", 1))
    lab.train(rounds=30), lab.train(rounds=1)
    lab.settle()
    lab.apply(resources=deployment("pin", 2))
    lab.step()
    assert "is being checked" in lab.progress("pin").message
    with pytest.raises(Conflict, match="no rollout to promote"):
        lab.store.rollout("pin", "promote", reason="impatient")
    lab.settle()
    progress = lab.progress("pin")
    assert (progress.serving.version, progress.phase) == (1, "Degraded")
    assert "tondo rollout promote pin --force --reason" in progress.hint
    lab.store.rollout("pin", "promote", reason="accepted", force=True)
    lab.settle()
    assert lab.progress("pin").serving.version == 2
    lab.store.promote("p.m:1")
    with pytest.raises(Conflict):  # it was forced on the deployment only
        lab.store.promote("p.m:2")


def test_an_outage_delays_a_check_but_is_no_verdict(tmp_path):
    def refuse(request):
        raise Unavailable("Ray is away")

    lab = Lab(tmp_path, resources=deployment("pin", 1))
    lab.train(rounds=1), lab.train(rounds=30)
    lab.settle()
    lab.apply(resources=deployment("pin", 2))
    with lab.plane() as plane:
        replace(plane, start_run=refuse).step()
    assert "will be repeated: Ray is away" in lab.progress("pin").message
    lab.minutes += 5
    lab.settle()
    assert lab.progress("pin").serving.version == 2


def test_versions_of_1_0_are_measured_when_they_are_promoted(lab):
    """Their runs say only that they passed, and not against which version."""
    three_versions(lab)
    with lab.plane() as plane:
        for run in plane.catalog.list("Run"):
            detail = {key: value for key, value in run.status.detail.items() if key != "check"}
            plane.catalog.set_status("Run", run.resource.name, replace(run.status, detail=detail))
    lab.store.promote("p.m:3")
    with pytest.raises(Conflict, match="is worse"):
        lab.store.promote("p.m:2")


def test_an_alias_is_checked_once_a_deployment_follows_it(lab):
    lab.train(rounds=30), lab.train(rounds=1)
    for version in (2, 1):
        lab.store.promote(f"p.m:{version}", "staging")
    lab.apply(resources=deployment("staged", "staging"))
    lab.settle()
    with pytest.raises(Conflict, match="is worse"):
        lab.store.promote("p.m:2", "staging")
    lab.store.promote("p.m:2", "staging", "a trial", force=True)
    lab.settle()
    assert lab.progress("staged").serving.version == 2


def test_a_rule_waits_for_the_check(lab):
    three_versions(lab)
    lab.train(rounds=3)
    lab.store.promote("p.m:2")
    lab.apply(resources=resource("Rule", "auto", "{given: p.m, when: labelled, then: promote}"))
    lab.settle()
    for version in (3, 4):
        lab.store.label(f"p.m:{version}", approved="yes")
        lab.settle()
        assert lab.champion == 3
    assert checks(lab) == [f"check of version {v} against version {v - 1}" for v in (3, 4)]


def test_an_experiment_tries_a_held_version_but_deciding_for_it_needs_force(tmp_path):
    live = resource("Deployment", "live", "{family: p.m, model: live, rollout: {by: [a]}}")
    lab = Lab(tmp_path, resources=live)
    lab.train(rounds=30, promote=True), lab.train(rounds=1)
    arms = "{model: live, by: [a], arms: [{name: old}, {name: new, version: 2}]}"
    lab.apply(resources=live + resource("Experiment", "trial", arms))
    lab.settle()
    assert lab.store.resource("Experiment", "trial")["status"]["phase"] == "Running"
    with pytest.raises(Conflict, match="held"):
        lab.store.decide("trial", "new", "it sells more")
    lab.store.decide("trial", "new", "it sells more", force=True)
    assert lab.champion == 2


@pytest.mark.parametrize("split", [{}, {"split": "RandomSplit(by='ts')"}])
def test_an_imported_version_is_judged_on_the_receivers_rows(tmp_path, split):
    staging, production = Lab(tmp_path / "s", **split), Lab(tmp_path / "p", orders(1), **split)
    champion = production.train(rounds=4, promote=True)
    poor = production.store.import_model(**export(staging, rounds=1), promote=True)
    assert (poor["promotable"], poor["promoted"]) == (False, False)
    assert f"worse than the champion's {champion['value']:.4f}" in poor["why"]
    with pytest.raises(Conflict, match="is worse"):
        production.store.promote(poor["version"])
    if not split:
        assert production.store.measure_difference("p.m:1", "p.m:2")["first"] == champion["value"]
    assert production.store.import_model(**export(staging, rounds=30), promote=True)["promoted"]
    assert production.train(rounds=60, promote=True)["promoted"]


def test_without_rows_the_rest_is_checked_and_rows_count_once_they_are_there(tmp_path):
    staging, production = Lab(tmp_path / "s"), Lab(tmp_path / "p", orders()[:0])
    assert production.store.import_model(**export(staging, rounds=30), promote=True)["promoted"]
    poor = production.store.import_model(**export(staging, rounds=1))
    assert poor["promotable"]
    assert [each["code"] for each in poor["findings"]] == ["uncompared-version"]
    staging.apply(label="late")
    assert "it predicts" in production.store.import_model(**export(staging, rounds=9))["why"]
    production.store.ingest("orders", orders(1))
    with pytest.raises(Conflict, match="is worse"):
        production.store.promote(poor["version"])


def test_a_bare_name_predicts_only_with_the_champion_or_a_sole_version(lab):
    rows = lab.rows[:3]
    lab.train()
    first = lab.store.predict_rows(FAMILY, rows, time="ts")["prediction"]
    lab.train(rounds=30)
    with pytest.raises(Conflict, match="has no champion"):
        lab.store.predict_rows(FAMILY, rows, time="ts")
    with pytest.raises(Conflict, match="has no champion"):
        lab.store.export_model(FAMILY, lab.folder / "m.tondo")
    lab.store.promote("p.m:1")
    assert lab.store.predict_rows(FAMILY, rows, time="ts")["prediction"] == first
