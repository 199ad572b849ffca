"""A model that predicts a value and a probability: each is measured and gated by its own kind."""

from __future__ import annotations

import re
from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from sklearn import metrics as reference

from tests.support.training.comparisons import build_batch, compare
from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.trained import trained
from tondo.app.monitoring.quality.service.live_quality import _compute_metrics, has_label_type
from tondo.app.serving.replay.policy import Limits, _check_comparison
from tondo.features import col
from tondo.features.errors import BadInput, DamagedData
from tondo.training import CanvasModel, Gates, Metric, Spine, custom_model
from tondo.training.dataset import TrainingFrame
from tondo.training.errors import Incomparable
from tondo.training.evaluation_page.answers import output_sections
from tondo.training.evaluation_page.drawing import output_charts
from tondo.training.gates.constant import constant_scores
from tondo.training.gates.parts import worse_part
from tondo.training.gates.promotion import Hold, Promote
from tondo.training.package.answer import Answer
from tondo.training.rows.spine import LABEL, select_labeled_rows
from tondo.training.scoring.jackknife import Predictions, jackknife
from tondo.training.scoring.metrics import Outcomes, compute_metrics, compute_per_output_metrics

pytestmark = pytest.mark.usefixtures("no_plots")

KINDS = {"minutes": "value", "late": "probability"}
ANSWER = Answer("values", ("minutes", "late"), kinds=("value", "probability"))
REVERSED = Answer("values", ("late", "minutes"), kinds=("probability", "value"))


def two_outputs(seed: int, noise: tuple[float, float] = (1, 0), rows: int = 2_000) -> Outcomes:
    """Returns fixed labels, and predictions with the given noise in each output."""
    rng = np.random.default_rng(0)
    minutes, odds = rng.normal(30, 10, rows), rng.normal(0, 2, rows)
    label = np.column_stack([minutes, odds + rng.logistic(size=rows) > 0])
    errors = np.random.default_rng([seed, 1]).normal(size=(rows, 2)) * noise
    score = np.column_stack([minutes + errors[:, 0], 1 / (1 + np.exp(-odds - errors[:, 1]))])
    return Outcomes(label, score)


def mixed_model(**changes: Any) -> CanvasModel:
    spine = Spine("lake.flights", "departed_at", {"minutes": "m", "late": "l"})
    return flights_model(**{"answer": KINDS, "spine": spine, "metric": "", "train": id, **changes})


@pytest.mark.parametrize("seed", range(3))
@pytest.mark.parametrize("is_reversed", [False, True])
def test_each_output_has_the_metrics_of_its_kind(seed: int, is_reversed: bool) -> None:
    rows = two_outputs(seed, (3, 1), 300)
    weight = np.random.default_rng(seed).integers(0, 4, 300).astype(float) if seed else None
    minutes, late = ((rows.label[:, k], rows.score[:, k]) for k in (0, 1))
    expected = {
        "target=minutes": {
            "rmse": reference.root_mean_squared_error(*minutes, sample_weight=weight),
            "mae": reference.mean_absolute_error(*minutes, sample_weight=weight),
        },
        "target=late": {
            "auc": reference.roc_auc_score(*late, sample_weight=weight),
            "logloss": reference.log_loss(*late, sample_weight=weight),
            "brier": reference.brier_score_loss(*late, sample_weight=weight),
        },
    }
    answer, order = (REVERSED, [1, 0]) if is_reversed else (ANSWER, [0, 1])
    rows = Outcomes(rows.label[:, order], rows.score[:, order], weight=weight)
    actual: dict[str, dict[str, Any]] = {segment: {} for segment in expected}
    for name, segment, value in compute_per_output_metrics(rows, answer):
        actual[segment][name] = value
    assert compute_metrics(rows, answer) == actual[f"target={answer.names[0]}"]
    assert 0 < actual["target=late"].pop("calibration_error") < 0.2
    assert actual == {segment: pytest.approx(values) for segment, values in expected.items()}


def test_a_declared_metric_is_measured_where_it_applies() -> None:
    rows = two_outputs(0)
    cost = Metric("cost", compute=lambda y, p: abs(y - p).sum(), better="lower")
    overall = compute_metrics(rows, ANSWER, ["mape", cost])
    assert overall["cost"] == pytest.approx(abs(rows.label - rows.score).sum())
    measured = {each[:2] for each in compute_per_output_metrics(rows, ANSWER, ["mape", cost])}
    assert {each for each in measured if each[0] in ("mape", "cost")} == {
        ("mape", "target=minutes")
    }


def test_the_jackknife_of_a_probability_output_is_that_of_a_probability_model() -> None:
    rows, groups = two_outputs(0), np.arange(2_000) % 40
    alone = Predictions(Outcomes(rows.label[:, 1], rows.score[:, 1]), Answer())
    first, second = (jackknife(p, "auc", groups) for p in (alone, Predictions(rows, ANSWER, 1)))
    assert first is not None
    assert second is not None
    np.testing.assert_array_equal(first.replicates, second.replicates)


@pytest.mark.parametrize("count", [1, 100])
def test_only_probability_outputs_must_be_probabilities(count: int) -> None:
    scores = np.tile([35.0, 0.2], (count, 1))
    ANSWER.check(scores)
    assert not ANSWER.validation_error(scores)
    scores[-1, 1] = -1.5
    assert ANSWER.validation_error(scores) == "predict returned -1.5 for late, not a probability"
    with pytest.raises(DamagedData, match=r"-1\.5 for late"):
        ANSWER.check(scores)


def test_outputs_with_the_same_names_but_other_kinds_do_not_match() -> None:
    assert Answer("values", ANSWER.names).mismatch(ANSWER) == (
        "it predicts values minutes, late, not values minutes (value), late (probability)"
    )
    assert ANSWER.data()["kinds"] == ["value", "probability"]
    with pytest.raises(DamagedData):
        Answer("values", ANSWER.names, kinds=("probability",))


def test_a_probability_output_needs_a_label_of_0_and_1() -> None:
    table = pa.table({"departed_at": [1, 2, 3], "m": [5.0, 7.0, 9.0], "l": [0, 2, None]})
    with pytest.raises(BadInput, match="output 'late', which has the values 0, 2"):
        select_labeled_rows(mixed_model(), table, [])
    spine = Spine("lake.flights", "departed_at", {"minutes": "m", "late": col("l") > 0})
    rows = select_labeled_rows(mixed_model(spine=spine), table, [])
    assert rows[LABEL].to_pylist() == [[5, 0], [7, 1]]


def test_the_best_constant_is_found_for_each_output() -> None:
    label = two_outputs(0).label
    rate = label[:, 1].mean()
    assert constant_scores(ANSWER, "mae", label, label)[0] == pytest.approx(
        [np.median(label[:, 0]), rate]
    )

    def cost(y: Any, p: Any) -> Any:
        error = y[:, 0] - p[:, 0]
        likelihood = np.where(y[:, 1], p[:, 1], 1 - p[:, 1])
        return np.maximum(0.9 * error, -0.1 * error) - np.log(likelihood)

    constant = constant_scores(ANSWER, Metric("cost", per_row=cost, better="lower"), label, label)
    assert constant[0] == pytest.approx([np.quantile(label[:, 0], 0.9), rate], abs=0.01)


@pytest.mark.parametrize(
    ("noise", "problem"),
    [((1, 0.3), ""), ((2, 0.3), "rmse .* target=minutes"), ((1, 2), "auc .* target=late")],
)
def test_each_output_is_compared_by_its_own_metric(noise: Any, problem: str) -> None:
    pair = Predictions(two_outputs(1, noise), ANSWER), Predictions(two_outputs(2, (1, 0.3)), ANSWER)
    model, rows = mixed_model(gates=Gates(each_output=0.02)), np.arange(2_000)
    reason = worse_part(model, pa.table({"k": rows}), rows, *pair, {})
    assert re.match(problem or "$", reason)


def test_the_page_draws_each_output_by_its_kind() -> None:
    sections: Any = output_sections(two_outputs(0), ANSWER)
    assert [chart.title for chart in output_charts(sections)] == [
        "Predicted and actual values of minutes",
        "Errors of minutes",
        "ROC curve of late",
        "Precision and recall of late",
        "Calibration of late",
    ]


def test_live_quality_names_the_metrics_of_the_other_outputs() -> None:
    rows, model = two_outputs(0), mixed_model()
    metrics = _compute_metrics(model, rows, ANSWER)
    minutes, late = ((rows.label[:, k], rows.score[:, k]) for k in (0, 1))
    assert metrics["mae"] == pytest.approx(reference.mean_absolute_error(*minutes))
    assert metrics["late.auc"] == pytest.approx(reference.roc_auc_score(*late))
    assert has_label_type(model, ANSWER)
    assert not has_label_type(model, Answer("values", ANSWER.names))


def test_a_replay_compares_each_output_by_itself() -> None:
    served = two_outputs(1)
    scores = np.column_stack([served.score[:, 0], two_outputs(2, (1, 2)).score[:, 1]])
    scores[0, 0] += 0.25
    labels = served.label[:, ::-1].tolist()
    batch = build_batch(served.score, scores, answers=[ANSWER], outcomes=labels)
    result = compare(batch, [700], targets=["late", "minutes"], metric="rmse")
    assert result["changed"] == 2_000
    assert result["sizes"] is not None
    assert result["sizes"]["mean"] == pytest.approx(0.25)
    [late] = result["other_outputs"]
    rmse, auc = result["outcomes"]["metrics"][0], late["outcomes"]["metrics"][0]
    assert (rmse["after"], auc["after"]) == pytest.approx(
        (
            reference.root_mean_squared_error(served.label[:, 0], scores[:, 0]),
            reference.roc_auc_score(served.label[:, 1], scores[:, 1]),
        )
    )
    checks = _check_comparison(result, Limits(max_difference=0.5))
    too_large, worse = (check["text"] for check in checks if not check["passed"])
    assert "above the limit of 0.5" in too_large
    assert worse == "The candidate is worse on 2,000 known outcomes of late."
    with pytest.raises(Incomparable):
        compare(build_batch(scores, scores, answers=[Answer("values", ANSWER.names), ANSWER]))


HEADS = """
import numpy as np

class Heads:
    def load(self, folder):
        self.shift = float((folder / "shift").read_text())

    def predict(self, rows):
        distance = rows["leg__distance"]
        odds = (distance - 1300) / 300 + self.shift
        return {"late": 1 / (1 + np.exp(-odds)), "minutes": distance / 10}
"""


@pytest.mark.thorough
def test_a_run_is_held_for_a_probability_that_is_not_its_first_output(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    (tmp_path / "two_heads.py").write_text(HEADS)
    monkeypatch.syspath_prepend(tmp_path)
    heads = __import__("two_heads").Heads
    rng, rows = np.random.default_rng(0), flights_frame()
    distance = rows["leg__distance"].to_numpy()
    late = (distance - 1300) / 300 + rng.logistic(size=2_000) > 0
    label = np.column_stack([distance / 10 + rng.normal(size=2_000), late])
    rows = rows.drop_columns(LABEL).append_column(LABEL, pa.array(label.tolist()))
    pq.write_table(rows, tmp_path / "rows.parquet")
    frame = TrainingFrame(flights_plan(), (tmp_path / "rows.parquet",), {})

    def train(context: Any, dataset: Any) -> Any:
        (files := context.folder / "files").mkdir()
        (files / "shift").write_text(str(context.model.parameters["shift"]))
        return custom_model(heads, dataset, files)

    model = mixed_model(train=train, parameters={"shift": 0})
    good = trained(tmp_path / "1", frame, model)
    assert isinstance(good.decision, Promote)
    assert good.version.primary_metric == "rmse"
    assert good.version.primary == pytest.approx(
        np.std((label[:, 0] - distance / 10)[1_600:]), 0.01
    )
    assert good.evaluation.value("auc", segment="target=late") == pytest.approx(
        reference.roc_auc_score(late[1_600:], distance[1_600:])
    )
    assert not {"calibration", "weak-model"} & {each.code for each in good.remarks}

    shifted = replace(model, parameters={"shift": 3})
    worse = trained(tmp_path / "2", frame, shifted, champion=good.package)
    assert isinstance(worse.decision, Hold)
    assert "probabilities are worse" in worse.decision.why
    assert "target=late" in worse.decision.why
    assert any("Target late: The predicted probabilities" in str(each) for each in worse.remarks)
    gated = replace(shifted, gates=Gates(max_calibration_error=0.1))
    assert trained(tmp_path / "3", frame, gated).decision.why.startswith(
        "calibration error of late"
    )
