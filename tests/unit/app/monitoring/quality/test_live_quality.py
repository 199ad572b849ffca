"""What a version was worth in use is what its logged predictions and their outcomes say."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pytest

import tondo as python_api
from tests.support.app.live_labels import start_rollout
from tests.support.training.learnable_flights import START
from tests.support.training.made_packages import store
from tests.unit.conftest import create_table, times
from tondo.app.catalog.deployment_status import (
    CANARY,
)
from tondo.app.errors import NotFound
from tondo.app.installation.compose import Platform
from tondo.app.installation.settings import load_settings
from tondo.app.monitoring.quality.service.live_quality import EvaluationPeriod, live_quality
from tondo.app.serving.deployments.service.rollouts import check_outcomes
from tondo.features.durations import DAY, HOUR, MINUTE
from tondo.features.testing import ManualClock
from tondo.serving.monitoring import quality_sample
from tondo.serving.prediction_logs.lake_tables import LakePredictions, prediction_tables
from tondo.training.gallery import Metric, ModelVersion
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.scoring import scores

FAMILY = "shop.fraud"
ROWS = 400
MODEL = """
from tondo.features import col
from tondo.training.canvas import Spine
from tests.support.training.learnable_flights import flights_model

MODEL = flights_model(
    family="shop.fraud",
    service="fraud",
    spine=Spine("lake.outcomes", time="known_at", label=col("loss") > 10.0, {served}),
)
"""


def moments() -> Any:
    """When each prediction was made: one every half an hour."""
    return START + 30 * MINUTE * np.arange(ROWS)


@pytest.fixture
def platform(tondo: Any, shop: Path) -> Platform:
    """An installation where two versions answered in turn, the second better than the first."""
    assert tondo("apply", shop, "--yes").code == 0
    made = Platform(load_settings(None), ManualClock(START + 30 * DAY))
    random = np.random.default_rng(0)
    loss = random.uniform(0, 20, ROWS)
    version = 1 + np.arange(ROWS) % 2
    score = np.clip((loss + random.normal(0, np.where(version == 1, 20, 2), ROWS)) / 20, 0, 1)
    cards = [f"c{i % 7}" for i in range(ROWS)]
    log = pa.table(
        {
            "request_id": [f"r{i}" for i in range(ROWS)],
            "row": pa.array([0] * ROWS, pa.int32()),
            "service": ["fraud"] * ROWS,
            "version": version,
            "at": times(moments()),
            "entities": [f'{{"card": "{card}"}}' for card in cards],
            "request": ["{}"] * ROWS,
            "prediction": score,
        }
    )
    known = np.arange(ROWS) % 10 != 0
    outcomes = pa.table(
        {
            "card": cards,
            "request": log.column("request_id"),
            "loss": loss,
            "lost": np.where(loss > 10, "Yes", "no"),
            "known_at": times(moments() + MINUTE),
        }
    ).filter(pa.array(known))
    create_table(made.lake(), "lake.predictions_shop_fraud", log)
    create_table(made.lake(), "lake.outcomes", outcomes)
    return made


def apply_model(shop: Path, text: str) -> None:
    """Monitors use the model that was applied."""
    (shop / "models" / "fraud" / "model.py").write_text(text)
    python_api.open().apply(shop / "models" / "fraud" / "model.py")


def expected(platform: Platform, version: int) -> float | None:
    """The AUC by plain loops."""
    log = platform.lake().scan("lake.predictions_shop_fraud").to_pylist()
    lost = {r["request"]: r["loss"] for r in platform.lake().scan("lake.outcomes").to_pylist()}
    rows = [row for row in log if row["version"] == version and row["request_id"] in lost]
    label = np.array([float(lost[row["request_id"]] > 10) for row in rows])
    return scores.auc(label, np.array([row["prediction"] for row in rows]))


@pytest.mark.sampled
@pytest.mark.parametrize("served", ["", 'served="request"'])
def test_each_version_is_measured_on_its_own_predictions(
    platform: Platform, shop: Path, served: str
) -> None:
    """By request id or by entity and time: the same outcomes, and rows without one are counted."""
    apply_model(shop, MODEL.format(served=served))
    found = live_quality(platform, FAMILY, EvaluationPeriod(), HOUR, lambda *_: None)["versions"]
    assert [row["version"] for row in found] == [1, 2]
    assert [row["predictions"] for row in found] == [200, 200]
    assert [row["labelled"] for row in found] == [160, 200]
    for row in found:
        assert row["metrics"]["auc"] == pytest.approx(expected(platform, row["version"]))
    assert found[0]["metrics"]["auc"] < found[1]["metrics"]["auc"]


def test_a_large_log_is_sampled_but_counted_exactly(
    platform: Platform, shop: Path, tondo: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Both output formats show the size of the sample."""
    apply_model(shop, MODEL.format(served='served="request"'))
    assert "SAMPLED" not in tondo("monitor", "quality", FAMILY).out
    monkeypatch.setattr(quality_sample, "MAX_PREDICTIONS", 200)
    assert "SAMPLED" in tondo("monitor", "quality", FAMILY).out
    _, row = tondo("monitor", "quality", FAMILY, "-o", "json").data["versions"]
    assert row["predictions"] == 200
    assert 75 < row["sampled"] == row["labelled"] < 125
    assert row["metrics"]["auc"] == pytest.approx(expected(platform, 2), abs=0.03)


def test_a_label_in_words_is_measured_like_the_same_in_numbers(
    platform: Platform, shop: Path
) -> None:
    """Labels such as yes and no count as outcomes in the same way as in training."""
    words = MODEL.replace('col("loss") > 10.0', '"lost"').format(served="")
    apply_model(shop, words)
    for row in live_quality(platform, FAMILY, EvaluationPeriod(), HOUR, lambda *_: None)[
        "versions"
    ]:
        assert row["metrics"]["auc"] == pytest.approx(expected(platform, row["version"]))


def test_answers_of_another_kind_are_measured_apart(
    platform: Platform, shop: Path, tmp_path: Path, tondo: Any
) -> None:
    """A family that answers with classes now: its new version is compared with their names."""
    classes = Answer("classes", ("Yes", "no"))
    with platform.gallery_writer("test") as gallery:
        for number, answer in enumerate((PROBABILITY, PROBABILITY, classes)):
            root, digest = store(tmp_path / str(number), answer=answer)
            platform.artifacts().put(root / "sha256" / digest[:2] / digest)
            gallery.create(ModelVersion(FAMILY, digest, "fraud"))
    lake = platform.lake()
    log = lake.scan("lake.predictions_shop_fraud").drop_columns(["version", "prediction"])
    outcomes = {row["request"]: row["loss"] > 10 for row in lake.scan("lake.outcomes").to_pylist()}
    said = np.random.default_rng(1).random(ROWS)
    answers = classes.column(np.column_stack([said, 1 - said]))
    log = log.append_column("version", pa.array([3] * ROWS)).append_column("prediction", answers)
    for half in (log.slice(0, 150), log.slice(150)):
        LakePredictions(lake).append("lake.predictions_shop_fraud", half, str(half.num_rows))
    assert len(prediction_tables(lake, "lake.predictions_shop_fraud")) == 2

    text = MODEL.format(served='served="request"').replace('col("loss") > 10.0', '"lost"')
    text = text.replace("    spine=", '    answer="classes",\n    metric="",\n    spine=')
    apply_model(shop, text)
    ran = tondo("monitor", "quality", FAMILY, "-o", "json").data["versions"]
    assert [(row["version"], row["predictions"]) for row in ran] == [(1, 200), (2, 200), (3, ROWS)]
    assert [bool(row["metrics"]) for row in ran] == [False, False, True]
    ids = log.column("request_id").to_pylist()
    right = [(p > 0.5) == outcomes[id] for id, p in zip(ids, said, strict=True) if id in outcomes]
    assert ran[2]["metrics"]["accuracy"] == pytest.approx(np.mean(right))
    assert "version 1 could not be evaluated" in tondo("monitor", "quality", FAMILY).err


def test_a_period_is_split_and_bounded(platform: Platform, shop: Path, tondo: Any) -> None:
    """The command shows a line for each step and version; a period without any is not found."""
    apply_model(shop, MODEL.format(served=""))
    until = "2013-01-03T00:00:00Z"
    ran = tondo("monitor", "quality", FAMILY, "--until", until, "--every", "1d", "-o", "json")
    assert [(r["version"], r["from"][:10], r["predictions"]) for r in ran.data["versions"]] == [
        *((1, "2013-01-01", 24), (1, "2013-01-02", 24)),
        *((2, "2013-01-01", 24), (2, "2013-01-02", 24)),
    ]
    assert "AUC" in tondo("monitor", "quality", FAMILY).out
    with pytest.raises(NotFound, match="no prediction"):
        live_quality(platform, FAMILY, EvaluationPeriod(end=START), HOUR, lambda *_: None)


def test_a_calibrated_version_promises_its_quality(
    platform: Platform, shop: Path, tondo: Any
) -> None:
    """Before there are outcomes, by its scores alone; a badly calibrated one promises nothing."""
    apply_model(shop, MODEL.format(served=""))
    with platform.gallery_writer("test") as gallery:
        for digest, error in (("a", 0.2), ("b", 0.01)):
            metrics = (Metric("calibration_error", error),)
            gallery.create(ModelVersion(FAMILY, digest * 64, "fraud", metrics=metrics))
    first, second = live_quality(platform, FAMILY, EvaluationPeriod(), HOUR, lambda *_: None)[
        "versions"
    ]
    assert first["expected"] == {}
    log = platform.lake().scan("lake.predictions_shop_fraud")
    chosen = log.filter(pc.equal(log.column("version"), 2)).column("prediction").to_numpy()
    assert second["expected"]["auc"] == pytest.approx(scores.expected_auc(chosen))
    assert "AUC EXPECTED" in tondo("monitor", "quality", FAMILY).out


@pytest.mark.sampled
@pytest.mark.parametrize(("served", "new", "phase"), [(2, 1, "RolledBack"), (1, 2, "Canary")])
def test_a_version_whose_answers_turn_out_worse_is_taken_back(
    platform: Platform, shop: Path, tondo: Any, served: int, new: int, phase: str
) -> None:
    """The first version is worse than the second; a better one stays."""
    apply_model(shop, MODEL.format(served=""))
    start_rollout(platform, served, new)
    found = tondo("rollout", "check", "fraud", "-o", "json").data
    assert (found["new"], found["current"]) == (200, 200), "the next outcome of a card counts"
    after = tondo("rollout", "status", "fraud", "-o", "json").data
    if phase == CANARY:
        assert (after["phase"], after["outcomes"], found["worse"]) == (phase, found, "")
    else:
        assert after["phase"] in ("RollingBack", phase)
        assert found["worse"].startswith("mean squared error was 0.3587 over 200 predictions")
        assert found["worse"] in after["message"]


def test_a_rollout_without_outcomes_goes_on(platform: Platform, shop: Path, tondo: Any) -> None:
    """It says what is missing; without a stage there is nothing to compare."""
    assert tondo("rollout", "check", "fraud").code == 1
    start_rollout(platform, 2, 1)
    (shop / "models" / "fraud" / "model.py").unlink()  # the check runs the applied code
    assert "'lake.flights' not found" in tondo("rollout", "check", "fraud").out
    assert tondo("rollout", "status", "fraud", "-o", "json").data["phase"] == CANARY


def test_a_late_comparison_takes_back_no_other_version(
    platform: Platform, tondo: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What it found was about a stage that has ended."""
    start_rollout(platform, 1, 2)
    found = {"began": 0, "worse": "it was worse"}
    monkeypatch.setattr(
        "tondo.app.serving.deployments.service.rollouts.compare_outcomes", lambda *_: found
    )
    assert check_outcomes(platform, "fraud") == found
    assert tondo("rollout", "status", "fraud", "-o", "json").data["phase"] == CANARY


def test_live_metrics_are_weighted_and_include_the_projects_own(
    platform: Platform, shop: Path
) -> None:
    """A row whose weight is negative is left out and counted, since the others can be measured."""
    text = MODEL.format(served='served="request", weight=col("loss") - 1.0')
    text += """
from dataclasses import replace
from tondo.training import Metric

MODEL = replace(MODEL, metric=Metric("gap", per_row=lambda y, p: abs(y - p), better="lower"))
"""
    apply_model(shop, text)
    result = live_quality(platform, FAMILY, EvaluationPeriod(), HOUR, lambda *_: None)
    losses = {r["request"]: r["loss"] for r in platform.lake().scan("lake.outcomes").to_pylist()}
    log = platform.lake().scan("lake.predictions_shop_fraud").to_pylist()
    pairs = [(losses[row["request_id"]], row["prediction"]) for row in log if row["version"] == 2]
    loss, score = np.array([pair for pair in pairs if pair[0] >= 1]).T
    gap = np.average(abs((loss > 10) - score), weights=loss - 1)
    assert result["metric"] == "gap"
    assert result["versions"][1]["metrics"]["gap"] == pytest.approx(gap)
    assert result["notes"][1].startswith(f"{sum(each < 1 for each in losses.values())} predictions")
