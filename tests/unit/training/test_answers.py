"""Every kind of answer is learnt, measured and served in the same shape."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.compute as pc
import pyarrow.parquet as pq
import pytest
from sklearn.ensemble import RandomForestClassifier
from sklearn.impute import SimpleImputer
from sklearn.linear_model import LogisticRegression
from sklearn.pipeline import make_pipeline

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.trained import trained
from tondo.features.errors import DamagedData
from tondo.training.canvas import Spine
from tondo.training.dataset import TrainingFrame
from tondo.training.errors import TrainingError
from tondo.training.package import open_runtime
from tondo.training.package.answer import Answer
from tondo.training.rows.spine import LABEL
from tondo.training.run import RunResult
from tondo.training.scoring import scores
from tondo.training.trainers.sklearn import fit_sklearn

ROWS = 1_500
WORDS = np.array(["early", "late", "on time"])


def frame_of(folder: Path, label: Any, **more: Any) -> TrainingFrame:
    """The flights with another label, which the features decide."""
    table = flights_frame(ROWS)
    place = table.column_names.index(LABEL)
    table = table.set_column(place, LABEL, label(table))
    for name, values in more.items():
        table = table.append_column(name, values)
    folder.mkdir(parents=True, exist_ok=True)
    pq.write_table(table, folder / "frame.parquet")
    return TrainingFrame(flights_plan(), (folder / "frame.parquet",), {"id": "", "snapshots": {}})


def learnt(folder: Path, frame: TrainingFrame, **settings: Any) -> RunResult:
    """A run that registers the version."""
    return trained(folder, frame, flights_model(ROWS, metric="", **settings))


def delay(table: pa.Table) -> np.ndarray[Any, Any]:
    """A number that the distance and the destination decide."""
    to_miami = np.array(table["leg__dest"].to_pylist()) == "MIA"
    return table["leg__distance"].to_numpy() / 500 + 3.0 * to_miami


def word(table: pa.Table) -> np.ndarray[Any, Any]:
    """One of three words for the delay."""
    return WORDS[np.digitize(delay(table), [2.0, 4.0])]


def test_classes_are_learnt_by_name(tmp_path: Path) -> None:
    """The answer has the classes of the training rows; a new one in the test period costs."""
    frame = frame_of(tmp_path, lambda table: pa.array(word(table)))
    result = learnt(tmp_path, frame, answer="classes")
    answer = result.package.manifest.answer
    assert (answer.kind, answer.names) == ("classes", ("early", "late", "on time"))
    assert result.evaluation.value("accuracy") > 0.95
    assert result.evaluation.value("recall", segment="class=late") > 0.9
    samples = result.package.samples()
    predicted = result.package.open_runtime().predict(result.package.prepare_table(samples))
    said = [max(row, key=row.get) for row in answer.to_json(predicted)]
    assert np.mean(np.array(said) == word(samples)) > 0.95


def test_quantiles_hold_what_they_promise(tmp_path: Path) -> None:
    """About a tenth of the rows is below the first of them, and nine tenths below the last."""
    noise = np.random.default_rng(0).normal(size=ROWS)
    frame = frame_of(tmp_path, lambda table: pa.array(delay(table) + noise))
    result = learnt(tmp_path, frame, answer="quantiles", rounds=60, parameters={"max_depth": 2})
    assert result.package.manifest.answer.names == ("0.1", "0.5", "0.9")
    covered = [result.evaluation.value("coverage", segment=f"quantile={q}") for q in (0.1, 0.9)]
    assert covered == pytest.approx([0.1, 0.9], abs=0.07)


@pytest.mark.parametrize("scores", [[-0.2, 0.5], [0.5, 1.1]])
@pytest.mark.parametrize("kind", ["probability", "classes"])
def test_what_is_no_probability_is_refused(kind: str, scores: list[float]) -> None:
    """Rounding is allowed, and other answers may be any number."""
    answer = Answer(kind, ("a", "b") if kind == "classes" else ())
    with pytest.raises(DamagedData, match="is not a probability"):
        answer.check(np.array(scores))
    answer.check(np.array([[0.0, 1.0 + 1e-9]]))
    Answer("value").check(np.array(scores))


@pytest.mark.parametrize("rows", [1, 500])
@pytest.mark.parametrize(("last", "total"), [([0.7, 0.8, 0.6], "2.1"), ([0.2, 0.1, 0.1], "0.4")])
def test_class_probabilities_add_up_to_one(rows: int, last: list[float], total: str) -> None:
    """Training and serving both find a single wrong row, and allow rounded probabilities."""
    answer, scores = Answer("classes", ("a", "b", "c")), np.full((rows, 3), 0.33)
    answer.check(scores)
    assert not answer.validation_error(scores)
    scores[-1] = last
    with pytest.raises(DamagedData, match=f"add up to {total}, not 1"):
        answer.check(scores)
    assert f"add up to {total}, not 1" in answer.validation_error(scores)
    Answer("values", answer.names).check(scores)


@pytest.mark.filterwarnings("ignore:.*logitraw. is now deprecated")
def test_a_model_that_returns_log_odds_is_not_registered(tmp_path: Path) -> None:
    """Its order is right, so that its metrics would not tell."""
    frame = frame_of(tmp_path, lambda table: pc.greater(delay(table), 0.0))
    with pytest.raises(DamagedData, match="is not a probability"):
        learnt(tmp_path, frame, parameters={"objective": "binary:logitraw"})


def test_quantiles_do_not_cross(tmp_path: Path) -> None:
    """Also where a model has learned a higher bound for the lower level, in any order of levels."""
    answer = Answer("quantiles", ("0.9", "0.1", "0.5"))
    scores = np.array([[1.0, 3.0, 2.0], [9.0, 1.0, 5.0], [4.0, 4.0, 4.0]])
    assert answer.sort_quantiles(scores).tolist() == [
        [3.0, 1.0, 2.0],
        [9.0, 1.0, 5.0],
        [4.0, 4.0, 4.0],
    ]
    assert [answer.source(scores[0], place) for place in range(3)] == [1, 0, 2]
    noise = np.random.default_rng(0).normal(size=ROWS)
    frame = frame_of(tmp_path, lambda table: pa.array(delay(table) * noise))
    package = learnt(tmp_path, frame, answer="quantiles", rounds=60).package
    raw = open_runtime(package.manifest.parity.served, package.path)
    rows = package.prepare_table(package.samples())
    assert (np.diff(raw.predict(rows)) < 0).any()
    assert (np.diff(package.open_runtime().predict(rows)) >= 0).all()


def test_levels_need_not_be_ascending(tmp_path: Path) -> None:
    """XGBoost refuses them, also in a model that an earlier XGBoost stored."""
    frame = frame_of(tmp_path, lambda table: pa.array(delay(table)))
    package = learnt(tmp_path, frame, answer="quantiles", quantiles=(0.9, 0.1, 0.5)).package
    rows = package.prepare_table(package.samples())
    high, low, middle = package.open_runtime().predict(rows).mean(axis=0)
    assert low < middle < high
    content = (package.path / "model.ubj").read_bytes()
    earlier = content.replace(b"[1E-1,5E-1,9E-1]", b"[9E-1,1E-1,5E-1]")
    assert earlier != content
    (tmp_path / "model.ubj").write_bytes(earlier)
    expected = open_runtime("xgboost", package.path).predict(rows)
    assert (open_runtime("xgboost", tmp_path).predict(rows) == expected).all()


def test_one_quantile_is_one_number(tmp_path: Path) -> None:
    """A single bound is a plain number in the answer, not an object with one number."""
    frame = frame_of(tmp_path, lambda table: pa.array(delay(table)))
    result = learnt(tmp_path, frame, answer="quantiles", quantiles=(0.9,))
    assert result.package.manifest.answer.to_json(np.array([1.5])) == [1.5]
    assert result.version.primary is not None


def test_several_numbers_are_learnt_at_once(tmp_path: Path) -> None:
    """Each has its own metrics, by its name."""
    frame = frame_of(tmp_path, lambda t: pa.array(np.outer(delay(t), [1, -1]).tolist()))
    spine = Spine("lake.flights", "departed_at", label={"delay": "a", "gain": "b"})
    result = learnt(tmp_path, frame, answer="values", spine=spine)
    assert result.package.manifest.answer.names == ("delay", "gain")
    assert result.evaluation.value("rmse", segment="target=gain") < 0.5


def test_rows_are_ranked_within_their_group(tmp_path: Path) -> None:
    """The order within a group is what counts, whatever the groups' own levels are."""
    group = np.arange(ROWS) // 10
    spine = Spine("lake.flights", "departed_at", label="a", group="search")
    relevance = np.digitize(delay(flights_frame(ROWS)), [2.0, 4.0]).astype(float)
    frame = frame_of(tmp_path, lambda table: pa.array(relevance), search=pa.array(group))
    result = learnt(tmp_path, frame, answer="ranking", spine=spine)
    assert result.version.primary_metric == "ndcg"
    assert result.version.primary > 0.95


def test_texts_are_inputs(tmp_path: Path) -> None:
    """A text that decides the label is learnt; one that is new in production is a missing value."""
    frame = frame_of(tmp_path, lambda t: pc.equal(t["leg__dest"], "MIA").cast(pa.float64()))
    result = learnt(tmp_path, frame)
    assert result.version.primary == 1.0
    column = next(c for c in result.package.manifest.columns if c.name == "leg__dest")
    assert sorted(column.categories or ()) == ["BOS", "MIA", "ORD"]
    row = {o.column: None for o in result.package.plan.outputs}
    rows = [tuple({**row, "leg__dest": text}.values()) for text in ("MIA", "BOS", "XYZ", None)]
    miami, boston, new, missing = result.package.open_runtime().predict(
        result.package.prepare(rows)
    )
    assert miami > 0.9 > 0.1 > boston
    assert new == missing


def test_a_pipeline_of_scikit_learn_is_served_as_onnx(tmp_path: Path) -> None:
    """Its scores are those of the pipeline; one that cannot read missing values says what helps."""
    frame = frame_of(tmp_path, lambda table: pa.array(word(table)))
    forest = make_pipeline(SimpleImputer(), RandomForestClassifier(10, random_state=0))
    result = learnt(
        tmp_path, frame, answer="classes", train=lambda _, data: fit_sklearn(forest, data)
    )
    assert result.package.manifest.parity.served == "onnx"
    assert result.evaluation.value("accuracy") > 0.9
    samples = result.package.prepare_table(result.package.samples())
    predicted = result.package.open_runtime().predict(samples)
    np.testing.assert_allclose(predicted, forest.predict_proba(samples), atol=1e-6)
    with pytest.raises(TrainingError, match=r"contains NaN(.|\n)*SimpleImputer"):
        learnt(
            tmp_path / "b",
            frame,
            answer="classes",
            train=lambda _, data: fit_sklearn(LogisticRegression(), data),
        )


def test_metrics_of_known_cases() -> None:
    """Log loss, F1, AUC, pinball loss and NDCG by hand; a class that is new is always missed."""
    label = np.array([0.0, 1.0, 2.0, -1.0])
    score = np.array([[0.8, 0.1, 0.1], [0.2, 0.5, 0.3], [0.6, 0.2, 0.2], [1.0, 0.0, 0.0]])
    expected = -(np.log([0.8, 0.5, 0.2]).sum() + np.log(1e-15)) / 4
    assert scores.multiclass_log_loss(label, score) == pytest.approx(expected)
    assert scores.accuracy(label, score) == 0.5
    assert scores.macro_f1(label, score) == pytest.approx((2 / 4 + 1 + 0 + 0) / 4)
    assert scores.precision_and_recall(label, score, 0) == (1 / 3, 1.0)
    assert scores.pinball(np.array([10.0]), np.array([[8.0, 13.0]]), np.array([0.1, 0.9])) == (
        pytest.approx((0.2 + 0.3) / 2)
    )
    gain = np.array([3.0, 1.0]) / np.log2([2, 3])
    worst = np.array([1.0, 3.0]) / np.log2([2, 3])
    group = np.array([7, 7, 9])
    found = scores.ndcg(np.array([1.0, 2.0, 0.0]), np.array([5.0, 4.0, 1.0]), group)
    assert found == pytest.approx(worst.sum() / gain.sum())
