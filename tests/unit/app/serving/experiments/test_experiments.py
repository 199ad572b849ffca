"""An experiment finds the effect that is there, no other, and first of all a broken assignment."""

from __future__ import annotations

import shutil
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pytest

from tests.support.app.live_labels import start_experiment
from tests.support.training.learnable_flights import START, flights_frame, flights_plan
from tests.support.training.made_packages import put
from tests.unit.conftest import DEPLOYMENT, create_table, times
from tondo.app.catalog.deployment_status import VersionCandidate
from tondo.app.catalog.experiment_status import (
    RUNNING,
    STOPPED,
)
from tondo.app.catalog.served_models import deployment_of
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.serving.experiments.service.report import build_report
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.testing import ManualClock
from tondo.serving.arms.split import Assignment, Split
from tondo.training.artifacts import LocalArtifacts
from tondo.training.gallery import ModelVersion

CARDS, ROWS = 3_000, 9_000
EXPERIMENT = """apiVersion: tondo/v1
kind: Experiment
metadata: {{name: deeper-trees, owner: risk}}
spec:
  model: shop.fraud
  arms:
    - {{name: control}}
    - {{name: deeper, version: 2}}
  metrics:
    - {{name: revenue, table: lake.payments, column: amount, within: 2d}}
    - {{name: latency_ms}}
  {more}
"""


def log_of(card: Any, arm: Any, version: Any, at: Any, **columns: Any) -> pa.Table:
    """The prediction log: one row for each card, with usual values in all other ``columns``."""
    rows = len(card)
    usual = {
        "request_id": [f"r{i}" for i in range(rows)],
        "row": [0] * rows,
        "service": ["fraud"] * rows,
        "request": ["{}"] * rows,
        "prediction": [0.5] * rows,
        "latency_us": [1_000] * rows,
        "degradation": [0] * rows,
    }
    about = {"version": version, "arm": arm, "at": times(at)}
    known = {**usual, **about, "entities": [f'{{"card": "c{i}"}}' for i in card], **columns}
    whole = {name: pa.array(known[name], pa.int32()) for name in ("row", "degradation")}
    return pa.table({**known, **whole})


def store(platform: Platform, **tables: pa.Table) -> None:
    """Writes tables to the lake."""
    for name, table in tables.items():
        create_table(platform.lake(), f"lake.{name}", table)


def apply(tondo: Any, shop: Path, text: str = EXPERIMENT, more: str = "") -> None:
    """Applies the shop with an experiment."""
    (shop / "experiment.yaml").write_text(text.format(more=more))
    assert tondo("apply", shop, "--yes").code == 0


@pytest.fixture
def platform(tondo: Any, shop: Path) -> Platform:
    """An installation with the experiment, ten days after its first answer."""
    apply(tondo, shop)
    return Platform(load_settings(None), ManualClock(START + 10 * DAY))


def fill(platform: Platform, effect: float = 0.0, lost: float = 0.0, before: float = 0.0) -> None:
    """Begins the experiment, and logs what both arms answered and what the cards paid.

    The second arm raises payments by ``effect``, and had ``before`` more to begin with. A share
    ``lost`` of its answers is missing in the log.
    """
    random = np.random.default_rng(0)
    labels = {"deeper-trees.control": 0.5, "deeper-trees.deeper": 0.5}
    assignment = Assignment(Split("shop.fraud", "deeper-trees", shares=labels))
    arm_of = [assignment.assign_arm([{"card": f"c{i}"}], ["card"]) for i in range(CARDS)]
    treated = np.array([arm.endswith("deeper") for arm in arm_of])
    card = random.integers(0, CARDS, ROWS)
    at = START + random.integers(0, 5 * DAY, ROWS)
    kept = ~(treated[card] & (random.random(CARDS) < lost)[card])
    arms, latency = [arm_of[i] for i in card], random.integers(1_000, 3_000, ROWS)
    log = log_of(card, arms, 1 + treated[card], at, latency_us=latency).filter(pa.array(kept))
    first = np.full(CARDS, START + 5 * DAY)
    np.minimum.at(first, card, at)
    usual = random.gamma(2, 10, CARDS)
    paid = [usual + treated * before, usual + random.normal(0, 3, CARDS) + treated * effect]
    payments = pa.table(
        {
            "card": [f"c{i}" for i in range(CARDS)] * 2,
            "amount": np.concatenate(paid),
            "paid_at": times(np.concatenate([first - HOUR, first + MINUTE])),
        }
    )
    store(platform, predictions_shop_fraud=log, payments=payments)
    start_experiment(platform)


def told(platform: Platform, **options: Any) -> dict[str, Any]:
    """The report."""
    return build_report(platform, "deeper-trees", lambda *_: None, **options)


def test_a_planted_effect_is_found(platform: Platform, tondo: Any, tmp_path: Path) -> None:
    """Revenue rises by one, which is found although cards differ by far more than that.

    The command writes a page with the sentence, the intervals and a chart for owners.
    """
    fill(platform, effect=1.0)
    found = told(platform)
    (decision,) = found["decisions"]
    assert (decision["arm"], decision["verdict"]) == ("deeper", "better")
    assert decision["text"].startswith("deeper is better: revenue is ")
    revenue, latency = found["metrics"]
    assert revenue["low"] < 1 < revenue["high"]
    assert latency["verdict"] == "no difference found yet"
    assert latency["control"] == pytest.approx(2, rel=0.05)
    assert sum(arm["units"] for arm in found["arms"]) > 0.9 * CARDS
    assert found["arms"][1]["versions"] == [2]
    moments, differences, lows, highs = zip(*found["course"]["deeper"], strict=True)
    assert list(moments) == sorted(moments)
    shown = [revenue[name] for name in ("difference", "low", "high")]
    assert [differences[-1], lows[-1], highs[-1]] == pytest.approx(shown)

    page = tmp_path / "report.html"
    ran = tondo("experiment", "report", "deeper-trees", "--until", "2013-01-11T00:00:00Z",
                "--html", page)  # fmt: skip
    assert ran.out.startswith("deeper is better: revenue is "), ran.err
    text = page.read_text()
    assert ("deeper is better" in text, "<svg" in text, "{{" in text) == (True, True, False)


def test_no_effect_is_no_difference(platform: Platform) -> None:
    """Two arms that do the same are not told apart, in none of the segments either."""
    fill(platform)
    found = told(platform, segment="card")
    assert found["decisions"][0]["verdict"] == "no difference found yet"
    assert {each["verdict"] for each in found["segments"]} == {"no difference found yet"}


def test_a_broken_assignment_comes_before_any_p_value(platform: Platform) -> None:
    """If an arm lost units, the report says so and compares nothing."""
    fill(platform, effect=5.0, lost=0.2)
    found = told(platform)
    assert found["decisions"][0]["verdict"] == "assignment broken"
    assert "control has" in found["decisions"][0]["text"]
    assert found["sampleRatio"] < 0.001
    assert found["metrics"] == []


def test_arms_that_differed_before_are_not_compared(platform: Platform) -> None:
    """An assignment that is not random shows in what the units did before."""
    fill(platform, before=5.0)
    found = told(platform)
    assert found["decisions"][0]["verdict"] == "assignment broken"
    assert "before the experiment" in found["decisions"][0]["text"]


@pytest.mark.parametrize("version", ["@champion", "1"])
def test_a_decision_deploys_the_version_of_an_arm(
    platform: Platform, tondo: Any, shop: Path, tmp_path: Path, version: str
) -> None:
    """The deployment follows by its alias or number, and the reason is on the record."""
    (shop / "deployment.yaml").write_text(DEPLOYMENT.replace("@champion", version))
    assert tondo("apply", shop, "--yes").code == 0
    decide = ("experiment", "decide", "deeper-trees", "--reason", "more revenue", "--arm")
    assert "has not started" in tondo(*decide, "deeper").err
    with platform.gallery_writer("test") as gallery:
        made = [
            gallery.create(ModelVersion("shop.fraud", f"{number}" * 64, "fraud"))
            for number in (1, 2)
        ]
        gallery.move_alias("shop.fraud", "champion", 1, None)
    start_experiment(
        platform, versions=tuple(VersionCandidate(each.version, each.digest) for each in made)
    )

    assert "Did you mean deeper?" in tondo(*decide, "deper").err
    ran = tondo(*decide, "deeper", "-o", "json")
    assert (ran.data["deployment"], ran.data["version"]) == ("fraud", 2)
    with platform.gallery() as gallery, platform.catalog() as catalog:
        wanted = catalog.get("Deployment", "fraud").resource.spec["version"]
        assert (wanted, gallery.get("shop.fraud", "champion").version) == (
            (version, 2) if version == "@champion" else (2, 1)
        )
        ended = catalog.get("Experiment", "deeper-trees").status
    assert (ended.phase, ended.conditions[0].message) == (
        "Stopped",
        "selected arm deeper (version 2): more revenue",
    )
    assert "order  decide by " in tondo("why", "Experiment/deeper-trees").out


def test_deciding_for_the_current_version_changes_nothing(platform: Platform, tondo: Any) -> None:
    """A version that was deployed since stays, although the experiment began with another."""
    with platform.gallery_writer("test") as gallery:
        for number in (1, 2, 3):
            gallery.create(ModelVersion("shop.fraud", f"{number}" * 64, "fraud"))
        gallery.move_alias("shop.fraud", "champion", 3, None)
    start_experiment(platform)
    decide = ("experiment", "decide", "deeper-trees", "--arm", "control", "--reason", "no gain")
    assert tondo(*decide, "-o", "json").data["version"] == 3
    with platform.gallery() as gallery:
        assert gallery.get("shop.fraud", "champion").version == 3


def test_a_decision_overwrites_nobodys_change(
    platform: Platform, tondo: Any, shop: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """If the deployment changes at the same moment, the decision has to be made again."""
    (shop / "deployment.yaml").write_text(DEPLOYMENT.replace("@champion", "1"))
    assert tondo("apply", shop, "--yes").code == 0
    start_experiment(platform)
    with platform.gallery_writer("test") as gallery:
        for number in (1, 2, 3):
            gallery.create(ModelVersion("shop.fraud", f"{number}" * 64, "fraud"))

    def overtaken(*given: Any) -> Any:
        found = deployment_of(*given)
        (shop / "deployment.yaml").write_text(DEPLOYMENT.replace("@champion", "3"))
        assert tondo("apply", shop, "--yes").code == 0
        return found

    monkeypatch.setattr("tondo.app.serving.experiments.service.deciding.deployment_of", overtaken)
    decide = ("experiment", "decide", "deeper-trees", "--arm", "deeper", "--reason", "faster")
    assert "modified after the plan was created" in tondo(*decide).err
    with platform.catalog() as catalog:
        assert catalog.get("Deployment", "fraud").resource.spec["version"] == "3"
        assert catalog.get("Experiment", "deeper-trees").status.phase == RUNNING


def test_an_ended_experiment_needs_nothing(platform: Platform, tondo: Any, shop: Path) -> None:
    """Its deployment may leave the project, which a running experiment prevents."""
    (shop / "deployment.yaml").unlink()
    start_experiment(platform)
    assert "required by Experiment/deeper-trees" in tondo("apply", shop, "--yes").err
    start_experiment(platform, phase=STOPPED)
    assert tondo("apply", shop, "--yes").code == 0


def test_shares_adapt_to_the_better_arm(platform: Platform, tondo: Any, shop: Path) -> None:
    """The better arm gets more units, and the report shows the shares and the same effect."""
    apply(tondo, shop, more="adapt: 3d")
    fill(platform, effect=2.0)
    shares = tondo("experiment", "adapt", "deeper-trees", "-o", "json").data["shares"]
    assert shares == pytest.approx({"control": 0.05, "deeper": 0.95}, abs=0.01)
    assert "adapt by" in tondo("why", "Experiment/deeper-trees").out
    found = told(platform)
    assert found["decisions"][0]["verdict"] == "better"
    assert found["metrics"][0]["low"] < 2 < found["metrics"][0]["high"]
    assert [arm["share"] for arm in found["arms"]] == pytest.approx([0.05, 0.95], abs=0.01)


def test_units_that_changed_their_arm_do_not_blur_the_effect(platform: Platform) -> None:
    """The new version earns 0.5 more a day, also from those who got it only later."""
    random, days, changed = np.random.default_rng(2), np.arange(10), 5
    drawn, first = random.random(CARDS), random.integers(0, 10, CARDS)
    card, day = (each.ravel() for each in np.meshgrid(np.arange(CARDS), days))
    treated = drawn[card] > np.where(day < changed, 0.5, 0.05)
    at = START + day * DAY
    seen = day >= first[card]
    arms = np.where(treated, "deeper-trees.deeper", "deeper-trees.control")
    log = log_of(card[seen], arms[seen], 1 + treated[seen], at[seen])
    paid = random.normal(10, 1, len(card)) + 0.5 * (treated & seen)
    cards = [f"c{i}" for i in card]
    payments = pa.table({"card": cards, "amount": paid, "paid_at": times(at + MINUTE)})
    store(platform, predictions_shop_fraud=log, payments=payments)
    start_experiment(platform, adapted=((START + changed * DAY, (0.05, 0.95)),))
    revenue, _ = told(platform)["metrics"]
    assert revenue["low"] < 1 < revenue["high"]
    assert revenue["high"] - revenue["low"] < 1
    # Those of the day before the change had both versions within their two days.
    counted = np.isin(first, (0, 1, 2, 3, 5, 6, 7, 8)).sum()
    assert sum(revenue["units"]) == counted


SHADOW = """apiVersion: tondo/v1
kind: Experiment
metadata: {{name: deeper-trees}}
spec:
  model: shop.fraud
  shadow: true
  arms: [{{name: current}}, {{name: deeper, version: 2}}]
  metrics: [{{name: quality, within: 1d}}]
  {more}
"""
MODEL = """
from tondo.features import col
from tondo.training.canvas import Spine
from tests.support.training.learnable_flights import flights_model

MODEL = flights_model(
    family="shop.fraud",
    service="fraud",
    spine=Spine("lake.outcomes", time="known_at", label=col("loss") > 10.0, served="request"),
)
"""


def test_a_shadow_is_compared_on_the_same_requests(
    platform: Platform, tondo: Any, shop: Path
) -> None:
    """Both versions scored the same; a small gain on each request shows with few of them."""
    apply(tondo, shop, SHADOW)
    start_experiment(platform)
    (shop / "models" / "fraud" / "model.py").write_text(MODEL)
    assert tondo("apply", shop / "models" / "fraud" / "model.py", "--yes").code == 0
    random, count = np.random.default_rng(1), 600
    lost = random.random(count) < 0.5
    said = np.clip(np.where(lost, 0.6, 0.4) + random.normal(0, 0.15, count), 0.05, 0.95)
    closer = said + np.where(lost, 0.02, -0.02)
    ids, at = [f"r{i}" for i in range(count)], START + MINUTE * np.arange(count)
    card = np.arange(count) % 200
    logs = [
        log_of(card[:n], [arm] * n, [version] * n, at[:n], prediction=scores[:n])
        # The shadow scored only some of the requests. A rollout had one too.
        for arm, version, n, scores in (
            ("champion", 1, count, said),
            ("shadow", 2, 400, closer),
            ("shadow", 3, 500, 1 - said),
        )
    ]
    outcomes = {"request": ids, "card": ["c"] * count, "loss": 20.0 * lost}
    known = pa.table({**outcomes, "known_at": times(at + HOUR)})
    store(platform, predictions_shop_fraud=pa.concat_tables(logs), outcomes=known)

    found = told(platform)
    (quality,) = found["metrics"]
    assert found["decisions"][0]["text"].startswith("deeper is better: quality is ")
    assert quality["units"] == (200, 200)
    losses = [-np.log(np.where(lost, p, 1 - p))[:400] for p in (said, closer)]
    means = [np.mean([loss[i::200].mean() for i in range(200)]) for loss in losses]
    assert quality["control"] == pytest.approx(means[0])
    assert quality["difference"] == pytest.approx(means[1] - means[0])


RANKING = """
from tondo.training.canvas import Spine
from tests.support.training.learnable_flights import flights_model

MODEL = flights_model(
    family="shop.fraud",
    service="fraud",
    answer="ranking",
    metric="ndcg",
    parameters={"objective": "rank:ndcg"},
    spine=Spine("lake.outcomes", time="known_at", label="loss", served="request", group="asked"),
)
"""


def test_a_better_ranker_is_better_on_the_rows_that_both_ranked(
    platform: Platform, tondo: Any, shop: Path
) -> None:
    """Of a large request, a shadow ranks the first 32 rows; its time cannot be compared."""
    apply(tondo, shop, SHADOW.replace("within: 1d}}", "within: 1d}}, {{name: latency_ms}}"))
    start_experiment(platform)
    (shop / "models" / "fraud" / "model.py").write_text(RANKING)
    assert tondo("apply", shop / "models" / "fraud" / "model.py", "--yes").code == 0
    random, sizes = np.random.default_rng(3), np.array([40] * 120 + [4] * 110)
    asked, row = np.repeat(np.arange(230), sizes), np.concatenate([np.arange(n) for n in sizes])
    useful = (row == 2) | (row == 35)
    logs = []
    for arm, version, scores, latency in (
        ("champion", 1, random.random(len(row)), np.where(sizes[asked] > 32, 9_000, 2_000)),
        ("shadow", 2, np.where(useful, 0.9, 0.1), np.full(len(row), 1_000)),
    ):
        log = log_of(
            *(asked, [arm] * len(row), [version] * len(row), START + asked * MINUTE),
            request_id=[f"r{i}" for i in asked],
            row=row,
            prediction=scores,
            latency_us=latency,
        )
        logs.append(log.filter(pa.array((arm == "champion") | (row < 32))))
    outcomes = {
        "request": [f"r{i}/{n}" if n else f"r{i}" for i, n in zip(asked, row, strict=True)],
        "loss": useful.astype(np.float64),
        "known_at": times(START + asked * MINUTE + HOUR),
    }
    store(platform, predictions_shop_fraud=pa.concat_tables(logs), outcomes=pa.table(outcomes))

    found = told(platform)
    quality, latency = found["metrics"]
    assert found["decisions"][0]["verdict"] == "better"
    assert quality["units"] == (230, 230)
    assert quality["control"] + quality["difference"] == pytest.approx(1)
    assert latency["units"] == (110, 110)
    assert (latency["control"], latency["difference"]) == pytest.approx((2, -1))


def test_a_part_of_a_model_has_a_report(
    platform: Platform, tondo: Any, shop: Path, tmp_path: Path
) -> None:
    """Its answers are in the log under the name that its own package has for its service."""
    served = DEPLOYMENT.replace("fraud, version", "fraud, part: query, version")
    (shop / "deployment.yaml").write_text(served)
    (shop / "experiment.yaml").write_text(_PLAIN)
    assert tondo("apply", shop, "--yes").code == 0
    plan, made = replace(flights_plan(), name="fraud.query"), tmp_path / "made"
    query = put(made, plan, flights_frame(300), "leg__distance")
    shutil.copytree(LocalArtifacts(made).path(query), tmp_path / "whole" / "query")
    package = f"{platform.artifacts().put(tmp_path / 'whole')}/query"
    start_experiment(
        platform, versions=(VersionCandidate(1, package), VersionCandidate(2, package))
    )
    rows = np.arange(300)
    log = log_of(
        *(rows, np.where(rows % 2, "deeper-trees.deeper", "deeper-trees.control")),
        *(1 + rows % 2, START + rows * MINUTE),
        service=["fraud.query"] * 300,
        entities=[f'{{"carrier": "c{i}"}}' for i in rows],
    )
    store(platform, predictions_shop_fraud=log)
    assert told(platform)["metrics"][0]["units"] == (150, 150)


@pytest.mark.sampled
@pytest.mark.parametrize(
    ("more", "why"),
    [
        ("by: [kard]", "requests have no field 'kard' (by)"),
        ("arms: [{name: a}]", "at least 2"),
        ("arms: [{name: a}, {name: a}]", "arm names must be unique"),
        ("arms: [{name: a, share: 0.8}, {name: b}]", "must not sum to more than 1"),
        ("arms: [{name: a, shares: 0.8}, {name: b}]", "Did you mean share?"),
        ("metrics: [{name: revenue, table: lake.payments}]", "column is required"),
        ("metrics: [{name: revenue, column: amount}]", "table is required"),
        ("start: 2026-12-21T00:00:00", "has no time zone"),
        ("start: 2026-12-21T00:00:00Z\n  stop: 2026-12-20T00:00:00Z", "stop must be later than"),
        ("metrics: [{name: auc}]", "'auc' needs a table"),
        ("adapt: 1d", "latency_ms has a delay of 1d"),
        ("model: shop.frod", "no deployment serves 'shop.frod'"),
    ],
)
def test_a_mistake_is_explained(
    tondo: Any, shop: Path, platform: Platform, more: str, why: str
) -> None:
    """A wrong experiment is refused when it is applied, or at the latest by the report."""
    name = more.partition(":")[0]
    kept = [line for line in _PLAIN.splitlines() if not line.strip().startswith(f"{name}:")]
    (shop / "experiment.yaml").write_text("\n".join([*kept, f"  {more}"]))
    applied = tondo("apply", shop, "--yes")
    ran = applied if applied.code else tondo("experiment", "report", "deeper-trees")
    assert ran.code
    assert why in ran.err


_PLAIN = """apiVersion: tondo/v1
kind: Experiment
metadata: {name: deeper-trees}
spec:
  model: shop.fraud
  arms: [{name: control}, {name: deeper, version: 2}]
  metrics: [{name: latency_ms}]
"""
