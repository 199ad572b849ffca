"""The monitor job, from a lake to a decision, and what rules make of its findings."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tests.support.logged import logged
from tests.support.training.learnable_flights import MINUTE, START
from tests.unit.conftest import create_table, times
from tondo.app.catalog.documents import serialize_status
from tondo.app.catalog.resources import Status, StoredResource, make
from tondo.app.catalog.specs import MonitorSpec, RuleSpec
from tondo.app.control.client import control
from tondo.app.control.service import build_apply_arguments
from tondo.app.data.features.service import large_work
from tondo.app.data.features.service.online import materialize
from tondo.app.errors import BadInput, NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.current_user import whoami
from tondo.app.installation.settings import load_settings
from tondo.app.models.runs.service.request import RunRequest
from tondo.app.models.runs.service.served_training import compatible_versions
from tondo.app.models.runs.service.training import run_in_process
from tondo.app.monitoring.quality.policy.retraining import KeepModel, Retrain, RetrainingDecision
from tondo.app.monitoring.quality.service import served_rows
from tondo.app.monitoring.quality.service.drift import (
    DriftResult,
    apply_rule,
    check_drift,
    compare_counts,
    compare_rows,
    evaluate_rules,
    rules_for_monitor,
    run_reason,
    run_start_times,
    select_columns,
)
from tondo.app.monitoring.quality.service.freshness import Freshness
from tondo.app.monitoring.quality.service.input_ledger import InputHistograms
from tondo.app.monitoring.quality.service.labeled_rows import read_labeled_rows
from tondo.app.monitoring.quality.service.monitor_checks import (
    drift_alert_text,
    record_drift_result,
    record_failure,
    start_retraining,
)
from tondo.app.monitoring.quality.service.segments import reference_rows
from tondo.app.projects.apply.service.loading.paths import load_path
from tondo.app.serving.deployments.service.takeover import describe_input_drift
from tondo.features.definitions.facts import ARRIVAL_COLUMN
from tondo.features.definitions.library import resolve
from tondo.features.durations import days, hours
from tondo.features.offline.join import join_table
from tondo.features.offline.joining import engine
from tondo.features.offline.shuffle import row_sample, spill
from tondo.features.offline.tables import lake_events
from tondo.features.online.blocks import ServedBlock
from tondo.features.online.served import Served
from tondo.features.testing import ManualClock
from tondo.serving import on_ray
from tondo.serving.inputs.degradation import compute_degradation
from tondo.serving.inputs.plan import request_shape
from tondo.serving.models.model import RespondingVersion, ScoreResult
from tondo.serving.monitoring.drift import DriftReport, FeatureDrift
from tondo.serving.monitoring.input_counts import SCORE_COLUMN, select_monitored_columns
from tondo.serving.prediction_logs.buffer import table_name
from tondo.serving.prediction_logs.lake_tables import LakePredictions
from tondo.serving.prediction_logs.records import PredictionEntry
from tondo.training.package import Package, load_package

FAMILY = "flights.arrival_delay"
ROWS, STORM = 3_000, 2_400
"""One flight a minute; from flight STORM on everything is late."""
NOW = 1_800_000_000_000_000
KNOWN = ["carrier_delay__mean_3h", "carrier_delay__flights_3h", "leg__distance", SCORE_COLUMN]

PROJECT = {
    "definitions.py": """
from tests.support.training.learnable_flights import flights_library
DEFINITIONS = list(flights_library().definitions())
""",
    "models/late/model.py": """
from tests.support.training.learnable_flights import flights_model
MODEL = flights_model(rows=2_000, rounds=10, report_every=10)
""",
    "models/served/model.py": """
from tondo.training.canvas import Spine
from tests.support.training.learnable_flights import flights_model
SPINE = Spine("lake.flights", time="departed_at", label="late", served="answer")
MODEL = flights_model(family="flights.served", spine=SPINE, rows=2_000, rounds=10, report_every=10)
""",
    "models/undated/model.py": """
from tondo.training import RandomSplit, Spine
from tests.support.training.learnable_flights import flights_model
SPINE, SPLIT = Spine("lake.undated", label="late"), RandomSplit(by="answer")
MODEL = flights_model(family="flights.undated", spine=SPINE, split=SPLIT)
""",
    "monitor.yaml": """
apiVersion: tondo/v1
kind: Monitor
metadata: {name: watch}
spec: {family: flights.arrival_delay, columns: ["*"], min_rows: 100}
---
apiVersion: tondo/v1
kind: Monitor
metadata: {name: features_only}
spec: {family: flights.arrival_delay, columns: ["carrier_delay:*", "leg:*"], min_rows: 100}
---
apiVersion: tondo/v1
kind: Monitor
metadata: {name: by_carrier}
spec:
  family: flights.arrival_delay
  columns: ["carrier_delay:*", "leg:dest"]
  segment: carrier
  freshness: 1h
---
apiVersion: tondo/v1
kind: Rule
metadata: {name: by_carrier}
spec: {given: by_carrier, then: retrain}
---
apiVersion: tondo/v1
kind: Rule
metadata: {name: again}
spec: {given: watch, then: retrain, cool_down: 1d, min_share: 0.1}
---
apiVersion: tondo/v1
kind: Rule
metadata: {name: calm}
spec: {given: features_only, then: retrain}
""",
}


def no_progress(what: str, done: int, total: int) -> None:
    """Tells nobody."""


@pytest.fixture(scope="module")
def platform(tmp_path_factory: pytest.TempPathFactory) -> Platform:
    """An installation with a project, a lake with a storm at its end, and a champion."""
    root = tmp_path_factory.mktemp("drift")
    settings = load_settings(environ={}).model_copy(update={"home": root / "home"})
    made = Platform(settings, ManualClock(NOW))
    for name, text in PROJECT.items():
        path = root / "shop" / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
    _fill(made)
    loaded = load_path(root / "shop")
    with control(made, "test") as commands:
        commands.ask("apply", build_apply_arguments(loaded.resources, [loaded.project]))
    run_in_process(made, RunRequest(FAMILY, {}, promote=True), no_progress)
    return made


@pytest.fixture(scope="module")
def stormy(platform: Platform) -> DriftResult:
    """What a monitor finds in the window of the storm."""
    return check_drift(platform, "watch", (minute(STORM), minute(ROWS)), no_progress)


def _fill(platform: Platform) -> None:
    random = np.random.default_rng(7)
    moments = times(START + MINUTE * np.arange(ROWS))
    carriers = np.array(["AA", "B6", "UA"])[random.integers(0, 3, ROWS)]
    is_stormy = np.arange(ROWS) >= STORM
    delay = random.normal(5, 20, ROWS) + 30.0 * is_stormy
    landings = pa.table({"carrier": carriers, "arr_delay": delay, "landed_at": moments})
    distances = random.uniform(100, 2_500, ROWS)
    flights = pa.table(
        {
            "departed_at": moments,
            "carrier": carriers,
            "origin": ["EWR"] * ROWS,
            "distance": distances,
            "hour": random.integers(0, 24, ROWS),
            "dest": np.where(np.arange(ROWS) % 4 < 3 - 2 * is_stormy, "BOS", "LAX"),
            "late": pa.array((delay + distances / 100 > 28).astype(np.float64)),
            "answer": [f"r{number}" for number in range(ROWS)],
        }
    )
    lake = platform.lake()
    create_table(lake, "lake.landings", landings)
    create_table(lake, "lake.flights", flights)


def minute(number: int) -> int:
    """The moment of a flight."""
    return START + MINUTE * number


def test_a_storm_is_found_and_named(platform: Platform, stormy: DriftResult) -> None:
    """In the stormy window delays and destinations drift, and the rule wants a retraining."""
    assert stormy.rows == ROWS - STORM
    assert stormy.version == 1
    assert "carrier_delay__mean_3h" in stormy.evidence.drifted
    assert SCORE_COLUMN in stormy.evidence.drifted
    assert "leg__dest" in stormy.evidence.drifted
    assert "leg__distance" not in stormy.evidence.drifted
    decision = evaluate_rules(platform, stormy)["again"]
    assert isinstance(decision, Retrain)
    assert "columns drifted" in decision.why


def test_joining_in_small_tasks_gives_the_same_report(
    platform: Platform, stormy: DriftResult, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Only the spine is ever sampled, not the events."""
    monkeypatch.setattr(engine, "IN_MEMORY_ROWS", 0)
    monkeypatch.setattr(large_work, "_SMALL_TASK_ROWS", 500)
    assert check_drift(platform, "watch", stormy.window, no_progress).data() == stormy.data()
    assert "sampledFrom" not in stormy.data()
    assert not list(platform.home.training_sets.glob(".*"))


def test_a_sampled_check_says_so_and_is_repeatable(
    platform: Platform, stormy: DriftResult, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It still finds the storm, and also reports a sampled baseline."""
    monkeypatch.setattr(row_sample, "MAX_SAMPLE_ROWS", 400)
    result = check_drift(platform, "by_carrier", stormy.window, no_progress)
    assert (result.rows, result.data()["sampledFrom"]) == (400, 600)
    assert "400 rows sampled at random from 600:" in result.text
    assert "segments used a random sample of 400 of 1,200 training rows" in result.text
    assert "carrier_delay__mean_3h" in result.evidence.drifted
    assert check_drift(platform, "by_carrier", stormy.window, no_progress).data() == result.data()


def test_a_spine_without_times_keeps_the_latest_load_of_each_key(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This also holds if the loads are read in different batches."""
    monkeypatch.setattr(lake_events, "_MAX_BATCH_ROWS", 1)
    monkeypatch.setattr(spill, "MAX_BUFFERED_ROWS", 10)
    flights = platform.lake().scan("lake.flights")
    for load, count in enumerate((50, 20)):
        rows = flights.slice(0, count).append_column(ARRIVAL_COLUMN, times(np.full(count, load)))
        rows = rows.append_column("event", pa.array(range(count)))
        create_table(platform.lake(), "lake.undated", rows)
    plan = replace(resolve(platform.library(), "late"), unread_ids={"event": "int"})
    sample, _ = read_labeled_rows(platform, "flights.undated", plan, (0, 2))
    assert sorted(sample.rows[ARRIVAL_COLUMN].cast(pa.int64()).to_pylist()) == [0] * 30 + [1] * 20
    # Without its id, including_request() could count a row's own event twice.
    assert sorted(sample.rows["event"].to_pylist()) == [*range(50)]


def test_quiet_days_do_not_drift(platform: Platform) -> None:
    """The training months themselves do not drift, and nothing is done about them."""
    found = check_drift(platform, "features_only", (minute(0), minute(1_200)), no_progress)
    assert found.evidence.compared == 5
    assert max(feature.psi for feature in found.report.features) == 0
    decisions = evaluate_rules(platform, found)
    assert list(decisions) == ["calm"]
    assert isinstance(decisions["calm"], KeepModel)


def test_a_window_with_too_few_rows_says_nothing(platform: Platform) -> None:
    """Columns with fewer rows than the monitor wants are skipped and hold a retraining back."""
    found = check_drift(platform, "watch", (minute(STORM), minute(STORM + 50)), no_progress)
    assert (found.evidence.compared, len(found.report.skipped)) == (0, 6)
    assert "too few rows" in evaluate_rules(platform, found)["again"].why
    found = check_drift(platform, "watch", (minute(ROWS + 1), minute(ROWS + 9)), no_progress)
    assert found.text.endswith("0 rows: the window has no data, so nothing was compared")


def test_a_monitor_acts_and_remembers(platform: Platform, stormy: DriftResult) -> None:
    """Of two rules that want a run one gets it, and the monitor's status has what was found."""
    asked: list[RunRequest] = []
    run = start_retraining(
        stormy, {"calm": KeepModel("-"), "again": Retrain("5"), "b": Retrain("6")}, asked.append
    )
    assert [(each.run_id, each.why, each.promote) for each in asked] == [
        (run, "Rule/again: 5", True)
    ]
    assert start_retraining(stormy, {"calm": KeepModel("-")}, asked.append) == ""
    with control(platform, "test") as commands:
        decisions = {"calm": KeepModel("-"), "again": Retrain("5")}
        record_drift_result(commands, stormy, run, NOW, decisions=decisions)
    with platform.catalog() as catalog:
        status = catalog.get("Monitor", "watch").status
        said = [catalog.get("Rule", name).status.conditions[0] for name in decisions]
    assert [(each.type, each.message) for each in said] == [
        ("Waited", "Monitor/watch: -"),
        ("Acted", "Monitor/watch: 5"),
    ]
    assert (status.phase, status.detail["run"], status.detail["rows"]) == ("Drifted", run, 600)
    record_failure(platform, "watch", "its champion is gone", {})
    with platform.catalog() as catalog:
        status = catalog.get("Monitor", "watch").status
    assert (status.phase, status.conditions[0].message) == ("Unknown", "its champion is gone")
    with control(platform, "test") as commands:
        late = replace(stormy, freshness=(Freshness("landings", None),))
        record_drift_result(commands, late, "", NOW + 2)
    with platform.catalog() as catalog:
        (stale,) = catalog.get("Monitor", "watch").status.conditions
    assert stale.message.startswith("no recent events from landings")
    assert "stream workers for landings" in stale.operator_message


def test_the_report_is_plain_data(stormy: DriftResult) -> None:
    """What people and scripts read names the window, the columns and what moved most, first."""
    found = stormy.data()
    assert (found["from"], found["rows"]) == ("2013-01-02T16:00:00Z", ROWS - STORM)
    assert [c["psi"] for c in found["columns"]] == sorted(
        (c["psi"] for c in found["columns"]), reverse=True
    )
    assert {c["column"] for c in found["columns"] if c["drifted"]} == set(found["drifted"])


def test_a_rule_cools_down_after_its_own_run(platform: Platform, stormy: DriftResult) -> None:
    """A run that the rule asked for holds the next back; a run of somebody else does not."""
    _record(platform, f"{FAMILY}-by-hand", "because I like it")
    assert isinstance(evaluate_rules(platform, stormy)["again"], Retrain)
    _record(platform, f"{FAMILY}-by-rule", run_reason("again", Retrain("5 columns")))
    assert "cooling down" in evaluate_rules(platform, stormy)["again"].why
    later = replace(platform, clock=ManualClock(NOW + days(2)))
    assert isinstance(evaluate_rules(later, stormy)["again"], Retrain)


def _record(platform: Platform, name: str, why: str) -> None:
    spec = {"model": FAMILY, "why": why}
    with control(platform, "test") as commands:
        data = {"name": name, "spec": spec, "status": serialize_status(Status(1, "Succeeded"))}
        commands.ask("record_run", data)


def test_every_segment_has_its_own_reference(platform: Platform) -> None:
    """A monitor that splits by a column compares each of its values, and all rows together."""
    found = check_drift(platform, "by_carrier", (minute(STORM), minute(ROWS)), no_progress)
    compared = {(f.feature, f.segment) for f in found.report.features}
    segments = ["", "carrier=AA", "carrier=B6", "carrier=UA"]
    assert compared == {(c, s) for c in (*KNOWN[:2], "leg__dest") for s in segments}
    stormy = {
        f"{name} of {segment}" for name in (KNOWN[0], "leg__dest") for segment in segments[1:]
    }
    assert stormy <= {feature.name for feature in found.report.drifted}
    # The evidence is stored with a retraining, so it names no key.
    assert "leg__dest for one carrier" in found.evidence.drifted
    calm = check_drift(platform, "by_carrier", (minute(0), minute(1_200)), no_progress)
    assert calm.evidence.drifted == ()


def test_sources_that_fall_silent_are_stale(platform: Platform) -> None:
    """A day after the last event the monitor says so, and its rule trains on no such gap."""
    fresh = check_drift(platform, "by_carrier", (minute(STORM), minute(ROWS)), no_progress)
    assert [(f.source, f.newest) for f in fresh.freshness] == [("landings", minute(ROWS - 1))]
    late = check_drift(platform, "by_carrier", (minute(STORM), minute(ROWS) + days(1)), no_progress)
    assert late.evidence.stale == ("landings",)
    assert late.data()["freshness"] == [{"source": "landings", "newest": None, "stale": True}]
    decision = evaluate_rules(platform, late)["by_carrier"]
    assert isinstance(decision, KeepModel)
    assert "no fresh events from landings" in decision.why


def test_a_model_learns_from_what_another_was_served(platform: Platform) -> None:
    """The log's values take the place of a join, if the version that read them meant the same."""
    lake, plan = platform.lake(), resolve(platform.library(), "late")
    with platform.gallery() as gallery:
        assert compatible_versions(platform, gallery, plan) == {(FAMILY, 1)}
    flights = lake.scan("lake.flights").slice(0, 2_000)
    answers = join_table(plan, lake, flights, time_column="departed_at")
    about = {"service": "late", "family": FAMILY, "version": 1, "arm": "champion", "row": 0}
    about |= {"entities": "{}", "request": "{}"}
    log = {name: [value] * answers.num_rows for name, value in about.items()}
    log |= {"request_id": answers.column("answer"), "at": answers.column("departed_at")}
    log |= {output.column: answers.column(output.column) for output in plan.outputs}
    create_table(lake, table_name(FAMILY), pa.table(log))
    result = run_in_process(platform, RunRequest("flights.served", {}), no_progress)
    assert (result["version"], result["metrics"]["auc"] > 0.5) == (1, True)


def test_an_unknown_monitor_is_an_error(platform: Platform) -> None:
    """A monitor that nobody applied is named with those that are there."""
    with pytest.raises(NotFound, match=r"wach.*\n.*watch"):
        check_drift(platform, "wach", (0, 1), no_progress)


@pytest.mark.parametrize(
    ("patterns", "chosen"),
    [
        (["*"], KNOWN),
        (["carrier_delay:*"], KNOWN[:2]),
        (["leg:distance", "carrier_delay:mean_3h"], [KNOWN[0], KNOWN[2]]),
        ([SCORE_COLUMN, "leg__*"], KNOWN[2:]),
    ],
)
def test_patterns_choose_columns(patterns: list[str], chosen: list[str]) -> None:
    """Columns are named as features or columns, with wildcards, and keep their own order."""
    assert select_columns(patterns, KNOWN) == chosen


def test_a_pattern_that_names_nothing_is_refused() -> None:
    """A misspelt column is an error with the nearest, not a silent gap."""
    with pytest.raises(BadInput, match=r"leg__distanc'.*\n.*leg__distance"):
        select_columns(["*", "leg:distanc"], KNOWN)


def found_with(drifted: int, compared: int) -> DriftResult:
    """A finding in which some of the columns drifted."""
    columns = tuple(
        FeatureDrift(f"c{i}", 1.0 if i < drifted else 0.0, 0.1, 0.0, 0.0, 0.05, 500)
        for i in range(compared)
    )
    return DriftResult("watch", FAMILY, 1, (0, 1), 500, DriftReport(columns, ()))


def decided(drifted: int = 5, earlier: tuple[int, ...] = (), **rule: Any) -> RetrainingDecision:
    """What a rule makes of ten columns of which some drifted."""
    spec = RuleSpec.model_validate({"given": "watch", "then": "retrain", **rule})
    return apply_rule(spec, found_with(drifted, 10), earlier, NOW)


@pytest.mark.parametrize(
    ("decision", "reason"),
    [
        (decided(drifted=0), "none of 10"),
        (decided(min_share=0.6), "below the policy's threshold"),
        (decided(earlier=(NOW - hours(1),)), "cooling down"),
        (decided(earlier=tuple(NOW - days(2 * i) for i in range(1, 5))), "budget of 4"),
        (decided(then="alert"), "is alert-only"),
        (decided(dry_run=True), "dry run"),
    ],
)
def test_a_rule_holds_with_its_reason(decision: RetrainingDecision, reason: str) -> None:
    """Whatever keeps a rule from retraining is said."""
    assert isinstance(decision, KeepModel)
    assert reason in decision.why


def test_a_rule_retrains_within_its_policy() -> None:
    """Enough drift, long enough after the last run and within the budget: train again."""
    assert isinstance(decided(earlier=(NOW - days(1),), min_share=0.5), Retrain)


def test_a_promotion_names_who_asked_for_it(platform: Platform) -> None:
    """The run moves the alias, and the record says for whom."""
    with platform.gallery() as gallery:
        move = gallery.history(FAMILY)[0]
    assert move.actor.startswith("run ")
    assert move.reason.endswith(f"; requested by {whoami()}")


def test_only_rules_on_the_monitor_count() -> None:
    """Rules on other monitors, and other kinds, have no say; runs are told apart by rule."""
    rules = {"mine": {"given": "watch"}, "yours": {"given": "other"}}
    stored = [StoredResource(make("Rule", n, spec), 1, 1, 5, 5) for n, spec in rules.items()]
    runs = [
        StoredResource(make("Run", f"r{i}", {"model": FAMILY, "why": why}), 1, 1, i, i)
        for i, why in enumerate(
            ["", run_reason("mine", KeepModel("x")), run_reason("yours", KeepModel("x"))]
        )
    ]
    assert list(rules_for_monitor([*stored, *runs], "watch")) == ["mine"]
    assert run_start_times([*stored, *runs], "mine") == [1]


def test_one_rule_covers_many_monitors() -> None:
    """By a pattern, and by the labels of the model; rules on other events have no say.

    Nor have patterns of another project.
    """
    specs: dict[str, Any] = {
        "all": {"given": "*"},
        "eta": {"given": "wat*", "labels": {"team": "eta"}},
        "ads": {"given": "*", "labels": {"team": "ads"}},
        "versions": {"given": "*", "when": "version"},
    }
    family = make("ModelFamily", FAMILY, {"service": "late"}, labels={"team": "eta"})
    known = [make("Rule", name, spec) for name, spec in specs.items()]
    known += [make("Rule", f"of-{name}", {"given": "*"}, project=name) for name in ("ads", "eta")]
    known += [make("Rule", "by-name", {"given": "watch"}, project="ads")]
    known += [family, make("Monitor", "watch", {"family": FAMILY}, project="eta")]
    found = rules_for_monitor([StoredResource(each, 1, 1, 5, 5) for each in known], "watch")
    assert list(found) == ["all", "by-name", "eta", "of-eta"]


def test_a_gap_in_one_segment_shows_in_what_was_served(platform: Platform) -> None:
    """A tenth of one carrier's values are missing for an hour: no other segment has drifted."""
    with platform.gallery() as gallery:
        champion = gallery.get(FAMILY, "champion")
    package = load_package(platform.artifacts().path(champion.digest), champion.digest)
    with platform.catalog() as catalog:
        spec = catalog.get("Monitor", "by_carrier").resource.spec
    watched = make("Monitor", "live", {**spec, "rows": "served", "freshness": None})
    with control(platform, "test") as commands:
        commands.ask("apply", build_apply_arguments([watched], []))
    learned = reference_rows(platform.home.training_sets, champion.lineage.training_set, "carrier")
    answers = learned.rows.to_pylist()
    for gap in (False, True):
        start = NOW + hours(int(gap))
        table = served_log(package, champion.version, answers, start, gap)
        LakePredictions(platform.lake()).append(table_name(FAMILY), table, f"gap-{gap}")
        found = check_drift(platform, "live", (start, start + hours(1)), no_progress)
        assert found.rows == len(answers)
        drifted = {f.name for f in found.report.drifted}
        assert drifted == ({KNOWN[0], f"{KNOWN[0]} of carrier=UA"} if gap else set())


def test_what_replicas_count_tells_the_same_as_the_log(platform: Platform) -> None:
    """Their counts are of all requests, and need no log; a column without any leaves it to that."""
    with platform.gallery() as gallery:
        champion = gallery.get(FAMILY, "champion")
    package = load_package(platform.artifacts().path(champion.digest), champion.digest)
    answers = reference_rows(platform.home.training_sets, champion.lineage.training_set, "carrier")
    stormy = answers.rows.slice(1_000)
    matrix = package.prepare_table(stormy)
    watched = select_monitored_columns(
        package.manifest.columns, package.baseline(), package.manifest.answer
    )
    counts = watched.counts(matrix, package.open_runtime().predict(matrix))
    spec = MonitorSpec(family=FAMILY, rows="served")
    expected = compare_rows(package, stormy, spec)
    seen = InputHistograms(0, 1, dict(zip(watched.edges, counts, strict=True)))
    assert seen.rows == stormy.num_rows
    # Replicas count all new categories together, so only the log has the most frequent one.
    counted = [replace(feature, commonest=None) for feature in expected.features]
    assert compare_counts(package, seen, spec) == replace(expected, features=tuple(counted))
    assert compare_counts(package, replace(seen, counts={SCORE_COLUMN: counts[-1]}), spec) is None
    nothing = compare_counts(package, InputHistograms(0, 1, {}), spec)
    assert nothing is not None
    assert (nothing.features, len(nothing.skipped)) == ((), len(watched.edges))


def test_a_check_says_what_replicas_did_not_tell(
    platform: Platform, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What the others have counted is compared, and kept."""
    with platform.gallery() as gallery:
        digest = gallery.get(FAMILY, "champion").digest
    counts = {digest: ((SCORE_COLUMN,), np.ones((1, 3), np.int64))}
    monkeypatch.setattr(Platform, "cluster", lambda _: "a cluster")
    monkeypatch.setattr(served_rows, "connect", lambda _: None)
    for silent, rows in ((1, 3), (0, 6)):
        monkeypatch.setattr(on_ray, "take_inputs", lambda _, silent=silent: ([counts], silent))
        seen, missing = served_rows.input_histograms(platform, digest, (NOW - hours(1), NOW + 1))
        assert seen is not None
        assert (seen.rows, bool(missing)) == (rows, silent > 0)
    told = replace(found_with(1, 10), missing="a replica is silent").text
    assert "(a replica is silent)" in told


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("month", "carriers", "factor", "version", "told"),
    [
        (1, 3, 1.0, 99, ""),
        (2, 3, 1.6, 99, "leg__distance (PSI "),
        (3, 500, 1.0, 99, "carrier_delay__mean_3h (missing in 100% of recent requests, versus "),
        (4, 500, 1.6, 1, ""),
    ],
)
def test_a_new_version_is_asked_whether_it_knows_its_inputs(
    platform: Platform, month: int, carriers: int, factor: float, version: int, told: str
) -> None:
    """What is as strange to the version that answers today says nothing against the new one.

    A few entities have too few values at one moment to say anything.
    """
    with platform.gallery() as gallery:
        champion = gallery.get(FAMILY, "champion")
    package = load_package(platform.artifacts().path(champion.digest), champion.digest)
    learned = reference_rows(platform.home.training_sets, champion.lineage.training_set, "carrier")
    then = Platform(platform.settings, ManualClock(NOW + month * days(30)))
    answers = [
        {**row, "carrier": f"X{n % carriers}", "distance": row["distance"] * factor}
        for n, row in enumerate(learned.rows.to_pylist())
    ]
    table = served_log(package, version, answers, then.clock.now(), gap=False)
    LakePredictions(platform.lake()).append(table_name(FAMILY), table, f"month-{month}")
    (view,) = {part.view.name: part.view for part in package.plan.views}.values()
    materialize(then, view, then.clock.now(), no_progress)
    found = describe_input_drift(then, package)
    assert told in found
    assert bool(found) == bool(told)


def served_log(
    package: Package, version: int, answers: list[dict[str, Any]], at: int, gap: bool
) -> pa.Table:
    """The log of these answers; with a gap, every tenth flight of UA lacks a feature."""
    shape, names = request_shape(package.plan), [o.column for o in package.plan.outputs]
    entries, seen = [], 0
    for answer in answers:
        values = [answer[name] for name in names]
        seen += answer["carrier"] == "UA"
        if gap and answer["carrier"] == "UA" and seen % 10 == 0:
            values[names.index(KNOWN[0])] = None
        asked = {field.name: answer.get(field.name) for field in (*shape.keys, *shape.fields)}
        served = [Served(values, ["value"] * len(names), ["none"] * len(names), {}, at)]
        served = ServedBlock.from_rows(served)
        scored = ScoreResult([0.5], served, compute_degradation(shape.outputs, served))
        entries.append(
            PredictionEntry("r", RespondingVersion(FAMILY, version), shape, [asked], at, scored, 1)
        )
    return logged(*entries)


@pytest.mark.parametrize(
    ("rules", "drifted", "stale", "told"),
    [
        ({}, 5, False, "5 of 10 columns drifted"),
        ({}, 0, False, ""),
        ({"then": "retrain"}, 5, False, ""),
        ({"then": "alert"}, 5, False, "5 of 10 columns drifted"),
        ({"then": "alert"}, 5, True, "no fresh events from landings"),
        ({"then": "alert", "min_share": 0.6}, 5, False, ""),
        ({"then": "alert", "dry_run": True}, 5, True, ""),
    ],
)
def test_rules_say_who_is_told(rules: Any, drifted: int, stale: bool, told: str) -> None:
    """A monitor without rules would otherwise find drift for nobody."""
    fresh = (Freshness("landings", None),) if stale else ()
    found = replace(found_with(drifted, 10), freshness=fresh)
    spec = RuleSpec.model_validate({"given": "watch", **rules})
    decisions = {"rule": apply_rule(spec, found, (), NOW)} if rules else {}
    alert = drift_alert_text(found, decisions)
    assert told in alert
    assert bool(alert) == bool(told)
