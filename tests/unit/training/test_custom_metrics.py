"""Built-in and custom metrics with row weights, against scikit-learn and plain loops."""

from __future__ import annotations

import subprocess
import sys
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from sklearn import metrics as reference
from sklearn.linear_model import LinearRegression
from sklearn.neighbors import KNeighborsRegressor
from sklearn.pipeline import make_pipeline

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.trained import trained
from tondo.features import col, days
from tondo.features.errors import BadInput, DefinitionError
from tondo.features.testing import ManualClock
from tondo.training import Gates, Metric, Spine, fit_sklearn, steps
from tondo.training.dataset import TrainingFrame, read_rows
from tondo.training.gates.constant import constant_scores
from tondo.training.gates.promotion import Hold, Promote, decide
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.progress import ignore_progress
from tondo.training.rows.learnable_rows import check_rows
from tondo.training.rows.spine import build_spine
from tondo.training.scoring.custom_metrics import MetricFailed
from tondo.training.scoring.metrics import Outcomes, measure
from tondo.training.steps import RunContext
from tondo.training.trainers.local import local_trainer
from tondo.training.trainers.port import TrainingJob
from tondo.training.trainers.resumable import (
    Checkpoint,
    best_round,
    read_checkpoint,
    write_checkpoint,
)
from tondo.training.tuning.fitting import SearchTask, run_trial
from tondo.training.tuning.trial import Trial, rank_trials

pytestmark = pytest.mark.usefixtures("no_plots")
thorough = pytest.mark.thorough

VALUE, CLASSES = Answer("value"), Answer("classes", ("a", "b", "c"))
VALUES, QUANTILES = Answer("values", ("x", "y")), Answer("quantiles", ("0.2", "0.7"))
WEIGHTED = Spine("lake.flights", time="departed_at", label="late", weight="fare")
FRAMEWORKS = ["xgboost", "lightgbm", pytest.param("torch", marks=thorough)]


def late_cost(label: Any, prediction: Any) -> Any:
    return np.where(label > prediction, 3 * (label - prediction), prediction - label)


COST = Metric("late_cost", per_row=late_cost, better="lower")
R2 = Metric("r2", compute=reference.r2_score, better="higher")


def generated(answer: Answer, seed: int) -> Outcomes:
    """Rows with many tied scores. Odd seeds have weights, some of which are 0."""
    rng = np.random.default_rng(seed)
    count = int(rng.integers(60, 300))
    weight = rng.exponential(size=count) * (rng.random(count) > 0.1) if seed % 2 else None
    if answer.kind == "probability":
        score = rng.integers(1, 12, count) / 12
        return Outcomes((rng.random(count) < score).astype(float), score, weight=weight)
    if answer.kind == "classes":
        odds = rng.integers(1, 6, (count, 3))
        label = rng.integers(0, 3, count).astype(float)
        return Outcomes(label, odds / odds.sum(axis=1, keepdims=True), weight=weight)
    label = rng.normal(size=(count, 2) if answer.kind == "values" else count)
    return Outcomes(label, rng.normal(size=answer.shape(count)), weight=weight)


def by_class(function: Any, **options: Any) -> Any:
    return lambda label, score, **weights: function(label, score.argmax(1), **options, **weights)


def pinball(label: Any, score: Any, **weights: Any) -> Any:
    loss = partial(reference.mean_pinball_loss, label, **weights)
    return (loss(score[:, 0], alpha=0.2) + loss(score[:, 1], alpha=0.7)) / 2


@pytest.mark.parametrize(
    ("answer", "metric", "expected"),
    [
        (PROBABILITY, "auc", reference.roc_auc_score),
        (PROBABILITY, "average_precision", reference.average_precision_score),
        (PROBABILITY, "logloss", reference.log_loss),
        (PROBABILITY, "brier", reference.brier_score_loss),
        (VALUE, "rmse", reference.root_mean_squared_error),
        (VALUE, "mape", reference.mean_absolute_percentage_error),
        (VALUE, R2, reference.r2_score),
        (VALUES, "mae", reference.mean_absolute_error),
        (VALUES, "mape", reference.mean_absolute_percentage_error),
        (QUANTILES, "pinball", pinball),
        (CLASSES, "logloss", reference.log_loss),
        (CLASSES, "accuracy", by_class(reference.accuracy_score)),
        (CLASSES, "f1", by_class(reference.f1_score, average="macro")),
        (CLASSES, "auc", partial(reference.roc_auc_score, multi_class="ovr")),
    ],
)
def test_metrics_equal_those_of_scikit_learn(answer: Answer, metric: Any, expected: Any) -> None:
    for seed in range(10):
        rows = generated(answer, seed)
        value = expected(rows.label, rows.score, sample_weight=rows.weight)
        assert measure(metric, rows, answer) == pytest.approx(value, rel=1e-9)


@pytest.mark.parametrize("seed", range(4))
def test_the_calibration_error_is_the_weighted_gap_of_the_deciles(seed: int) -> None:
    rows = generated(PROBABILITY, seed)
    weight = np.ones(len(rows.label)) if rows.weight is None else rows.weight
    order = sorted(np.flatnonzero(weight), key=lambda index: rows.score[index])
    gaps = [
        abs(sum(weight[k] * (rows.score[k] - rows.label[k]) for k in part))
        for part in np.array_split(order, 10)
    ]
    assert measure("calibration_error", rows, PROBABILITY) == pytest.approx(sum(gaps) / sum(weight))


def test_mape_leaves_out_labels_of_zero() -> None:
    rows = Outcomes(np.array([0.0, 10, -20]), np.array([5.0, 11, -14]))
    assert measure("mape", rows, VALUE) == pytest.approx(0.2)
    assert measure("mape", rows.take(np.array([0])), VALUE) is None


def test_a_metric_per_row_is_averaged_with_the_weights_and_by_output() -> None:
    rows = generated(VALUES, 1)
    costs = [
        sum(
            w * late_cost(y[k], p[k])
            for y, p, w in zip(rows.label, rows.score, rows.weight, strict=True)
        )
        / rows.weight.sum()
        for k in range(2)
    ]
    assert [measure(COST, rows, VALUES, k) for k in range(2)] == pytest.approx(costs)
    assert measure(COST, rows, VALUES) == pytest.approx(np.mean(costs))


def test_a_metric_sees_classes_by_name_and_cannot_change_the_rows() -> None:
    def missed_b(label: Any, probabilities: Any) -> Any:
        probabilities["b"] -= 1
        return (label == "b") * -probabilities["b"]

    rows = generated(CLASSES, 0)
    expected = np.mean((rows.label == 1) * (1 - rows.score[:, 1]))
    metric = Metric("missed_b", per_row=missed_b, better="lower")
    assert [measure(metric, rows, CLASSES) for _ in range(2)] == pytest.approx([expected] * 2)


@pytest.mark.parametrize(
    ("form", "function", "message"),
    [
        ("per_row", lambda y, p: 1 if y > p else 0, "failed: ValueError"),
        ("per_row", lambda y, p: np.mean(y - p), r"the shape \(\) for"),
        ("per_row", lambda y, p: y - p[:, None], "instead of"),
        ("per_row", lambda y, p: np.where(y > 0, y, np.nan), "NaN or infinity for"),
        ("per_row", lambda y, p: None, "not numeric"),
        ("compute", lambda y, p: y - p, "instead of one number"),
        ("compute", lambda y, p: float("nan"), "returned nan"),
        ("compute", lambda y, p: "1", "not numeric"),
    ],
)
def test_a_faulty_function_is_reported(form: str, function: Any, message: str) -> None:
    with pytest.raises(MetricFailed, match=f"metric mine .*{message}"):
        measure(Metric("mine", better="lower", **{form: function}), generated(VALUE, 0), VALUE)


@pytest.mark.parametrize(
    ("define", "message"),
    [
        (lambda: replace(COST, name="auc"), "built-in"),
        (lambda: replace(COST, name="Late cost"), "not a valid metric name"),
        (lambda: replace(COST, better="less"), "better cannot"),
        (lambda: replace(COST, compute=late_cost), "exactly one"),
        (lambda: flights_model(metric=COST, metrics=[replace(R2, name="late_cost")]), "two metr"),
        (lambda: flights_model(metrics=["mape"]), "'mape' is not supported"),
        (lambda: flights_model(gates=Gates(limits={"r2": 0})), "not in the model's metrics"),
        (lambda: flights_model(gates=Gates(each_segment=0.02)), "no segments"),
        (lambda: flights_model(gates=Gates(each_output=0.02)), "each_output needs"),
        (lambda: Gates(each_segment=2), "fraction"),
        (
            lambda: flights_model(spine=WEIGHTED, metric=replace(R2, compute=late_cost)),
            "cannot take weights",
        ),
        (
            lambda: flights_model(spine=replace(WEIGHTED, group="q"), answer="ranking", metric=""),
            "ranking model does not support",
        ),
        (
            lambda: flights_model(
                spine=replace(WEIGHTED, group="q", weight=None), answer="ranking", metric=COST
            ),
            "'late_cost' is not supported",
        ),
    ],
)
def test_what_cannot_be_honored_is_refused(define: Any, message: str) -> None:
    with pytest.raises(DefinitionError, match=message):
        define()


@pytest.mark.parametrize(
    ("fare", "message"),
    [(-1.0, "is -1.0"), (None, "is null"), (np.nan, "is nan"), (np.inf, "is inf"), ("a", "type")],
)
def test_an_invalid_weight_is_refused(fare: Any, message: str) -> None:
    rows = flights_frame(100).rename_columns({"__label": "late"})
    fares = ["1" if fare == "a" else 1.0] * 99 + [fare]
    model = flights_model(100, spine=WEIGHTED)
    with pytest.raises(BadInput, match=message):
        check_rows(model, build_spine(model, rows.append_column("fare", [fares]), ()))


def test_a_weight_is_an_expression_whose_columns_are_not_kept() -> None:
    rows = flights_frame(100).rename_columns({"__label": "late"})
    model = flights_model(100, spine=replace(WEIGHTED, weight=col("fare") >= 60))
    spine = build_spine(model, rows.append_column("fare", [np.arange(100)]), ())
    assert spine.column_names == ["departed_at", "__label", "__weight"]
    with pytest.raises(BadInput, match="all 60 rows of the train split have the weight 0"):
        check_rows(model, spine)


def minutes_frame(folder: Path, weighted: bool = False) -> TrainingFrame:
    """Labels that grow with the distance. Every second row is 20 higher, and counts 9 times."""
    rows, rng = flights_frame(), np.random.default_rng(0)
    is_heavy = np.arange(len(rows)) % 2
    label = np.round(rows["leg__distance"].to_numpy() / 50 + rng.normal(0, 3, len(rows)))
    rows = rows.drop_columns("__label").append_column("__label", [label + 20 * is_heavy - 10])
    if weighted:
        rows = rows.append_column("__weight", pa.array(100.0 + 800 * is_heavy))
    pq.write_table(rows, folder / "frame.parquet")
    return TrainingFrame(flights_plan(), (folder / "frame.parquet",), {})


def minutes_model(framework: str = "xgboost", **changes: Any) -> Any:
    parameters = {"hidden": [8], "learning_rate": 0.02} if framework == "torch" else {"eta": 0.3}
    changes = {"metric": "", **changes}
    return flights_model(answer="value", framework=framework, parameters=parameters, **changes)


@pytest.mark.parametrize("framework", FRAMEWORKS)
@pytest.mark.parametrize("metric", [COST, R2, "mape", "rmse"], ids=str)
def test_training_stops_at_the_best_weighted_metric(
    tmp_path: Path, framework: str, metric: Any
) -> None:
    model = minutes_model(framework, metric=metric, spine=WEIGHTED, segments=["origin"])
    frame = minutes_frame(tmp_path, weighted=True)
    result = trained(tmp_path, frame, model, local_trainer(framework))
    name, version = str(metric), result.version
    best = (max if metric is R2 else min)(result.fitted.curve[name])
    assert version.metric(name, "validate") == pytest.approx(best, rel=1e-4)
    assert version.is_higher_better(name) == (metric is R2)
    assert (version.primary_metric, version.inputs["weight"]) == (name, "fare")
    assert version.metric(name, "test", "origin=JFK") is not None
    assert not any("weight" in feature for feature in version.inputs["features"])
    test = pq.read_table(frame.paths[0])[1_600:]
    scores = result.package.open_runtime().predict(result.package.prepare_table(test))
    errors, weights = scores - test["__label"].to_numpy(), test["__weight"].to_numpy()
    assert version.metric("mae") == pytest.approx(np.average(abs(errors), weights=weights))
    if metric in (R2, "rmse"):  # without weights in training, the weighted bias would be -8
        assert abs(np.average(errors, weights=weights)) < 2
        assert isinstance(result.decision, Promote)
    assert name in result.page.read_text().lower()


def test_a_metric_sees_whole_labels_when_the_trees_learn_an_offset(tmp_path: Path) -> None:
    model = minutes_model(metric="mape", offset="carrier_delay:flights_3h")
    result = trained(tmp_path, minutes_frame(tmp_path), model)
    best = min(result.fitted.curve["mape"])
    assert result.version.metric("mape", "validate") == pytest.approx(best, rel=1e-4)


def test_a_metric_that_is_flat_or_undefined_at_first_does_not_stop_training(tmp_path: Path) -> None:
    def precision(label: Any, score: Any) -> float | None:
        return label[score > 0.7].mean() if (score > 0.7).any() else None

    pq.write_table(flights_frame(), tmp_path / "frame.parquet")
    frame = TrainingFrame(flights_plan(), (tmp_path / "frame.parquet",), {})
    metric = Metric("sure", compute=precision, better="higher")
    model = flights_model(metric=metric, parameters={"eta": 0.02, "max_depth": 2}, rounds=90)
    result = trained(tmp_path, frame, model)
    assert np.isnan(result.fitted.curve["sure"][:20]).all()
    assert result.version.primary > 0.7
    assert isinstance(result.decision, Promote)
    assert best_round([5, 5, 5], COST) == 2
    write_checkpoint(tmp_path, Checkpoint(b"", 1, {"sure": (np.nan,)}))
    assert read_checkpoint(tmp_path).numbers() == {}


def test_a_calibrated_model_need_not_be_better_calibrated_than_a_constant(tmp_path: Path) -> None:
    pq.write_table(flights_frame(), tmp_path / "frame.parquet")
    frame = TrainingFrame(flights_plan(), (tmp_path / "frame.parquet",), {})
    model = flights_model(metric="calibration_error", metrics=["average_precision"])
    result = trained(tmp_path, frame, model)
    assert isinstance(result.decision, Promote)
    assert result.version.metric("average_precision") > 0.6


def context_for(folder: Path, model: Any) -> RunContext:
    frame, trainer = minutes_frame(folder, weighted=True), local_trainer("xgboost")
    return RunContext(model, frame, "run", folder, trainer, ManualClock(0), ignore_progress)


def test_weights_are_multiplied_by_the_decay_only_for_training(tmp_path: Path) -> None:
    context = context_for(tmp_path, minutes_model(spine=WEIGHTED, half_life=days(1), rounds=1))
    steps.train(context, steps.prepare(context))
    expected = np.tile([1, 9], 600) * 2 ** (np.arange(1_200) / 1_440)
    train, validate = (read_rows(tmp_path / f"data/{k}.parquet") for k in ("train", "validate"))
    np.testing.assert_allclose(train.weight, expected / expected.mean())
    np.testing.assert_allclose(validate.weight, np.tile([0.2, 1.8], 200))


def test_trials_are_ranked_by_the_weighted_metric(tmp_path: Path) -> None:
    context = context_for(tmp_path, minutes_model(spine=WEIGHTED, rounds=1))
    steps.train(context, steps.prepare(context))
    files = (tmp_path / f"data/{name}.parquet" for name in ("train", "validate"))
    job = TrainingJob("job", *files, {"objective": "reg:squarederror"}, 10, 5, 5, 0, R2, 1, VALUE)
    task = SearchTask(job, context.trainer, R2, tmp_path)
    trials = {
        (k, 0): run_trial(task, Trial(k, {"eta": eta}), lambda trial: None)
        for k, eta in enumerate([0.01, 0.3])
    }
    best, other = rank_trials(trials, R2)
    assert (best.number, other.number) == (1, 0)
    curve = context.trainer.fit(job, ignore_progress).curve["r2"]
    assert best.value == pytest.approx(max(curve), rel=1e-5)


def test_a_prepare_step_may_not_lose_the_weights(tmp_path: Path) -> None:
    context = context_for(tmp_path, minutes_model(spine=WEIGHTED))
    dataset = steps.prepare(context)
    train = replace(dataset.train, table=dataset.train.table.drop_columns("__weight"))
    with pytest.raises(BadInput, match="lost the weights of the train rows"):
        steps.train(context, replace(dataset, train=train))


@thorough
def test_an_estimator_gets_the_weights_or_is_refused(tmp_path: Path) -> None:
    without = ("carrier_delay:mean_3h",)
    dataset = steps.prepare(context_for(tmp_path, minutes_model(spine=WEIGHTED, without=without)))
    fit_sklearn(pipeline := make_pipeline(LinearRegression()), dataset)
    expected = LinearRegression().fit(dataset.train.matrix, dataset.train.label, [1, 9] * 600)
    assert pipeline[-1].intercept_ == pytest.approx(expected.intercept_, abs=0.01)
    with pytest.raises(BadInput, match=r"KNeighborsRegressor\.fit takes no sample_weight"):
        fit_sklearn(KNeighborsRegressor(), dataset)


def test_the_constant_baseline_is_the_best_one_for_the_metric() -> None:
    labels = np.random.default_rng(0).exponential(size=5_000)
    constant = constant_scores(VALUE, COST, labels, labels[:1])[0]
    assert constant == pytest.approx(np.quantile(labels, 0.75))


def test_gates_follow_the_direction_of_each_metric() -> None:
    gates, values = Gates(limits={"late_cost": 2.0}), {"r2": -0.1, "late_cost": 1.0}
    judge = partial(decide, gates=gates, primary=R2, metrics=[COST])
    assert isinstance(judge(values, {"r2": -0.2}), Promote)
    assert isinstance(judge(values, {"r2": 0.0}), Hold)
    assert "late_cost 3" in judge(values | {"late_cost": 3.0}, None).why


_SENDER = """
import sys
from pathlib import Path
from types import SimpleNamespace
from ray import cloudpickle
from tondo.app.projects.apply.service.loading.paths import load_model
from tondo.training.on_ray.metric_code import send_code_along

metric = load_model(Path(sys.argv[1])).metric
send_code_along(SimpleNamespace(metric=metric, network=None))
sys.stdout.buffer.write(cloudpickle.dumps(metric))
"""
_PROJECT_MODEL = """
import prices
from prices import late_price
from tests.support.training.learnable_flights import flights_model
from tondo.training import Metric

def cost(label, prediction):
    return late_price() * label + prices.EARLY * prediction

MODEL = flights_model(metric=Metric("cost", per_row=cost, better="lower"))
"""


@thorough
def test_a_function_reaches_a_process_without_the_project(tmp_path: Path) -> None:
    import pickle

    (file := tmp_path / "models/late/model.py").parent.mkdir(parents=True)
    file.write_text(_PROJECT_MODEL)
    (tmp_path / "definitions.py").touch()
    (tmp_path / "prices.py").write_text("EARLY = 2\ndef late_price():\n    return 30\n")
    sent = subprocess.run([sys.executable, "-c", _SENDER, file], capture_output=True, check=True)
    assert pickle.loads(sent.stdout).per_row(1, 2) == 34
