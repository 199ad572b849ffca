"""Gates hold useless versions, compare the champion fairly, and allow for chance."""

from __future__ import annotations

from dataclasses import replace
from itertools import pairwise
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest
from sklearn.metrics import ndcg_score

from tests.support.training.learnable_flights import (
    MINUTE,
    START,
    flights_frame,
    flights_model,
    flights_plan,
)
from tests.support.training.trained import trained, tried_here
from tondo.features import col
from tondo.features.errors import DamagedData, DefinitionError
from tondo.features.offline.training_set import TrainingSet
from tondo.features.testing import ManualClock
from tondo.training import steps
from tondo.training.artifacts import LocalArtifacts
from tondo.training.canvas import CanvasModel, Gates, RandomSplit, Spine, TimeSplit
from tondo.training.checks.target_remarks import noisy_metric_remarks
from tondo.training.dataset import Dataset, Split, TrainingFrame, split_rows
from tondo.training.gallery import MemoryGallery
from tondo.training.gates.comparison import decline_remark
from tondo.training.gates.constant import ConstantCheck, check_against_constant
from tondo.training.gates.learned_rows import SeenRows, load_seen_rows
from tondo.training.gates.promotion import Hold, Promote, decide
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.provenance import CodeState
from tondo.training.run import RunPorts, RunResult, run_model
from tondo.training.run_inputs import RunInputs
from tondo.training.scoring import scores
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes, compute_metrics, standard_metrics
from tondo.training.scoring.paired import jackknife_groups, metric_improvement, significance_margin
from tondo.training.trainers.xgboost import LocalTrainer

pytestmark = pytest.mark.usefixtures("no_plots")

ANSWERS = {
    "probability": PROBABILITY,
    "classes": Answer("classes", ("a", "b", "c")),
    "value": Answer("value"),
    "values": Answer("values", ("width", "height")),
    "quantiles": Answer("quantiles", ("0.1", "0.5", "0.9")),
    "ranking": Answer("ranking"),
    "retrieval": Answer("retrieval"),
}


def model_of(kind: str, metric: str = "") -> CanvasModel:
    """A definition with such an answer."""
    label = {"width": "w", "height": "h"} if kind == "values" else "late"
    spine = Spine("lake.flights", "departed_at", label, group="query" * (kind == "ranking"))
    parameters = {"items": ["leg"]} if kind == "retrieval" else {}
    return flights_model(answer=kind, metric=metric, spine=spine, parameters=parameters)


def split_of(kind: str, signal: Any, random: np.random.Generator) -> Split:
    """Rows whose labels depend on the signal."""
    rows, noisy = len(signal), signal + random.normal(size=len(signal))
    label = {
        "probability": noisy > 0,
        "classes": np.digitize(noisy, [-0.5, 0.5]),
        "values": np.column_stack([noisy, -noisy]),
        "ranking": np.digitize(noisy, [0, 1]),
        "retrieval": random.integers(0, 300, rows),
    }.get(kind, noisy)
    queries = np.arange(rows) // 5
    table = pa.table({"query": queries})
    group = queries if kind == "ranking" else None
    return Split(table, np.empty((rows, 0), np.float32), np.asarray(label, np.float64), group)


def scores_of(kind: str, guess: Any) -> Any:
    """The predictions of a model that has this guess of the signal."""
    if kind == "probability":
        return 1 / (1 + np.exp(-guess))
    if kind == "classes":
        odds = np.exp(np.outer(guess, [-1, 0, 1]))
        return odds / odds.sum(axis=1, keepdims=True)
    if kind == "values":
        return np.column_stack([guess, -guess])
    return guess[:, None] + [-1.3, 0, 1.3] if kind == "quantiles" else guess


def checked(kind: str, metric: str, skill: float, noise: float, seed: int) -> ConstantCheck:
    """The check of a model whose guesses are so much signal and so much noise."""
    random = np.random.default_rng(seed)
    signals = [random.normal(size=rows) for rows in (1_000, 200, 200)]
    splits = [split_of(kind, signal, random) for signal in signals]
    level = 20 * (metric == "mape")  # near 0, no prediction has a small relative error
    splits = [replace(split, label=split.label + level) for split in splits]
    dataset = Dataset(None, (), *splits, 0, 0, ANSWERS[kind])  # type: ignore[arg-type]
    _, validation, test = (
        random.integers(0, 5 if skill else 300, len(signal)).astype(float)
        if kind == "retrieval"
        else scores_of(kind, skill * signal + noise * random.normal(size=len(signal))) + level
        for signal in signals
    )
    return check_against_constant(model_of(kind, metric), dataset, test, lambda: validation)


METRICS = [(kind, metric) for kind in ANSWERS for metric in model_of(kind).kind.metrics]


@pytest.mark.parametrize(("kind", "metric"), METRICS)
def test_a_model_must_beat_a_constant(kind: str, metric: str) -> None:
    """This holds for every kind of answer and each of its metrics."""
    assert checked(kind, metric, 1.0, 0.2, 0) == ConstantCheck()
    if kind != "retrieval":
        rival = "random guessing" if metric == "f1" else "constant prediction"
        assert rival in checked(kind, metric, 0.0, 0.0, 0).problem
        assert rival in checked(kind, metric, -1.0, 0.2, 0).problem


def test_noise_does_not_pass_on_f1() -> None:
    """Noise spreads its guesses over the classes, which gives a better F1 than any constant."""
    passed = sum(checked("classes", "f1", 0.0, 1.0, seed) == ConstantCheck() for seed in range(40))
    assert passed <= 4
    assert "random guessing (0.3333)" in checked("classes", "f1", 0.0, 0.0, 0).problem


@pytest.mark.parametrize(
    ("metric", "now", "recorded", "words"),
    [
        ("auc", 0.2, 0.8, "0.2000 on these test rows, but was 0.8000 on its own"),
        ("auc", 0.6, 0.9, "but was 0.9000"),
        ("auc", 0.3, None, "worse than chance"),
        ("rmse", 9.0, 2.0, "but was 2.0000"),
        ("accuracy", 0.3, 0.9, "but was 0.9000"),
        ("auc", 0.75, 0.9, ""),
        ("auc", 0.49, 0.55, ""),
        ("rmse", 1.0, 3.0, ""),
        ("rmse", 9.0, None, ""),
    ],
)
def test_a_champion_that_collapses_is_remarked_on(
    metric: str, now: float, recorded: float | None, words: str
) -> None:
    """That is a sign of a changed label, which an ordinary decline is not."""
    remark = decline_remark(metric, {metric: now}, {metric: recorded})
    assert words in str(remark) if words else not remark


@pytest.mark.thorough
@pytest.mark.parametrize("kind", ANSWERS)
def test_noise_rarely_beats_a_constant_beyond_doubt(kind: str) -> None:
    """It has two chances at a level of 5%: on the test rows, and with the validation rows."""
    passed = sum(checked(kind, "", 0.0, 0.1, seed) == ConstantCheck() for seed in range(150))
    assert passed <= 0.1 * 150


def held_share(kind: str, metric: str, noise: float, runs: int, repeats: int = 1) -> float:
    """How often the paired test finds a model with this noise worse than one with 0.5.

    With ``repeats``, each entity has so many equal rows.
    """
    random, held = np.random.default_rng(1), 0
    model = model_of(kind, metric)
    if repeats > 1:
        model = replace(model, split=RandomSplit(by="query"))
    for _ in range(runs):
        signal = random.normal(size=400)
        split, rows = split_of(kind, signal, random), np.repeat(np.arange(400), repeats)
        ours, theirs = (
            Predictions(
                Outcomes(
                    split.label, scores_of(kind, signal + random.normal(0, size, 400)), split.group
                ).take(rows),
                ANSWERS[kind],
            )
            for size in (noise, 0.5)
        )
        groups = jackknife_groups(model, split.table.take(rows))
        loss = -metric_improvement(metric, ours.metric(metric) or 0, theirs.metric(metric) or 0)
        held += loss > 0 and loss > significance_margin(metric, ours, theirs, groups, 0.01)
    return held / runs


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("kind", "metric", "repeats"),
    [
        ("probability", "auc", 1),
        ("classes", "accuracy", 1),
        ("value", "rmse", 1),
        ("value", "rmse", 10),
        ("quantiles", "pinball", 1),
        ("ranking", "ndcg", 1),
    ],
)
def test_the_paired_test_keeps_its_level(kind: str, metric: str, repeats: int) -> None:
    """About 1% of equally good models are held, and nearly all that are much worse."""
    assert held_share(kind, metric, 0.5, 300, repeats) <= 0.03
    assert held_share(kind, metric, 10.0, 20, repeats) >= 0.9


def test_only_gates_with_a_margin_allow_a_loss() -> None:
    """The margin adds to ``max_loss``, and the operator's limit applies regardless."""
    ours, theirs = {"auc": 0.79}, {"auc": 0.8}
    assert isinstance(decide(ours, theirs, Gates(), "auc"), Hold)
    allowed = decide(ours, theirs, Gates(), "auc", margin=lambda metric: 0.02)
    assert (type(allowed), "not significant" in allowed.why) == (Promote, True)
    assert isinstance(decide(ours, theirs, Gates(), "auc", margin=lambda metric: 0.005), Hold)
    limited = decide(ours, theirs, Gates(), "auc", most_lost=0.001, margin=lambda metric: 0.02)
    assert isinstance(limited, Hold)
    with pytest.raises(DefinitionError, match="significance=5"):
        Gates(significance=5)


@pytest.mark.parametrize("name", ["auc", "logloss", "calibration_error"])
def test_a_metric_that_is_nan_passes_no_gate(name: str) -> None:
    """Neither the candidate's nor, for the primary metric, the champion's."""
    good = {"auc": 0.8, "logloss": 0.5, "calibration_error": 0.01}
    gates = Gates(max_calibration_error=0.1)
    assert isinstance(decide(good, good, gates, "auc"), Promote)
    assert isinstance(decide({**good, name: np.nan}, good, gates, "auc"), Hold)
    assert isinstance(decide(good, {**good, "auc": np.nan}, gates, "auc"), Hold)


@pytest.mark.parametrize("rows", [2, 500])
@pytest.mark.parametrize("wrong", [np.nan, np.inf, -0.1, 1.1])
def test_only_numbers_from_zero_to_one_are_probabilities(wrong: float, rows: int) -> None:
    """A few scores and many are checked in different ways."""
    values = np.linspace(0, 1, rows)
    PROBABILITY.check(values)
    values[-1] = wrong
    assert PROBABILITY.validation_error(values)
    with pytest.raises(DamagedData, match="not a probability"):
        ANSWERS["classes"].check(values.reshape(-1, 2))


@pytest.mark.parametrize("kind", ["probability", "classes", "ranking"])
def test_nan_has_no_rank(kind: str) -> None:
    """Sorting puts NaN last, which would otherwise count as the highest score."""
    random = np.random.default_rng(0)
    signal = random.normal(size=50)
    split, predicted = split_of(kind, signal, random), scores_of(kind, signal)
    predicted[3] = np.nan
    values = compute_metrics(Outcomes(split.label, predicted, split.group), ANSWERS[kind])
    assert [*values] == standard_metrics(kind)
    assert np.isnan([*values.values()]).all()


def test_ties_earn_nothing() -> None:
    """A constant ranks no better if relevant rows come first, and retrieves no better than luck."""
    random = np.random.default_rng(0)
    labels = -np.sort(-random.integers(0, 3, (20, 8)), axis=1).astype(float)
    labels[:, 0] = 2
    predicted = random.integers(0, 3, (20, 8)).astype(float)
    measured = scores.ndcg(labels.ravel(), predicted.ravel(), np.arange(160) // 8)
    assert measured == pytest.approx(ndcg_score(2**labels - 1, predicted))
    same = np.ones((101, 4))
    assert scores.item_ranks(same[:2], same[:2], same).tolist() == [50, 50]
    assert scores.item_ranks(same[:1] * np.nan, same[:1], same).tolist() == [101]


class Family:
    """Trains versions on flights with a number each, and keeps the record of their rows."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.rows = flights_frame().append_column("number", pa.array(np.arange(2_000)))
        pq.write_table(self.rows, folder / "rows.parquet")
        pq.write_table(self.rows.select(["departed_at", "number"]), folder / "spine.parquet")
        self.frame = TrainingFrame(flights_plan(), (folder / "rows.parquet",), {})

    def champion(self, model: CanvasModel) -> tuple[RunResult, SeenRows]:
        """The first version, and what is known of its rows."""
        result = trained(self.folder / "champion", self.frame, model)
        about = ("set", "late", "", {}, "departed_at", False, "", {}, 2_000, "", 0)
        recorded = TrainingSet(*about, str(self.folder), model.split.bounds())
        return result, replace(load_seen_rows(result.version, self.folder), training_set=recorded)

    def challenge(self, model: CanvasModel, champion: RunResult, learned: SeenRows) -> RunResult:
        """A run against the champion."""
        clock, folder = ManualClock(5), self.folder / f"run-{len([*self.folder.iterdir()])}"
        ports = RunPorts(MemoryGallery(clock), LocalArtifacts(folder), LocalTrainer(), clock)
        inputs = RunInputs("run", {"late": self.frame}, folder / "run", CodeState(""))
        with tried_here():
            inputs = replace(inputs, champion=champion.package, champion_learned=learned)
            return run_model(model, inputs, ports)


def periods(*minutes: int) -> TimeSplit:
    """Adjacent periods between these minutes."""
    times = [START + MINUTE * minute for minute in minutes]
    return TimeSplit(*pairwise(times))


RANDOM = RandomSplit("number", 0.1, 0.3)


@pytest.mark.parametrize(
    ("theirs", "ours"),
    [
        (periods(0, 1_200, 1_600, 2_000), periods(0, 600, 900, 2_000)),
        (periods(0, 1_200, 1_600, 2_000), RANDOM),
        (RANDOM, replace(RANDOM, seed=1)),
        (RANDOM, replace(RANDOM, test=0.6)),
        (RANDOM, periods(0, 1_000, 1_400, 2_000)),
    ],
)
@pytest.mark.thorough
def test_the_champion_is_compared_on_rows_that_are_new_to_it(
    tmp_path: Path, theirs: Any, ours: Any
) -> None:
    """These are the rows that both splits have for testing."""
    family = Family(tmp_path)
    first, second = (flights_model(split=split, rounds=5) for split in (theirs, ours))
    champion, learned = family.champion(first)
    result = family.challenge(second, champion, learned)
    tests = [set(split_rows(m, family.rows)["test"]["number"].to_pylist()) for m in (first, second)]
    rows = family.rows.take(sorted(tests[0] & tests[1]))
    predicted = champion.package.open_runtime().predict(champion.package.prepare_table(rows))
    assert result.champion is not None
    assert result.champion["auc"] == scores.auc(rows["__label"].to_numpy(), predicted)
    assert f"{len(rows):,} of {len(tests[1]):,} test rows" in result.decision.why


@pytest.mark.thorough
def test_a_champion_that_knows_all_test_rows_is_not_compared(tmp_path: Path) -> None:
    """If it only may know them, a version that is as good nevertheless is promoted."""
    family, model = Family(tmp_path), flights_model(rounds=5)
    champion, learned = family.champion(model)
    backtest = family.challenge(
        replace(model, split=periods(0, 600, 900, 1_500)), champion, learned
    )
    assert (backtest.champion, type(backtest.decision)) == (None, Hold)
    assert "was trained on all 600 test rows" in backtest.not_compared
    imported = SeenRows(START + MINUTE * 9_999, is_imported=True)
    assert isinstance(family.challenge(model, champion, imported).decision, Promote)
    weak = replace(model, rounds=1, parameters={"max_depth": 1})
    held = family.challenge(weak, champion, imported)
    assert (held.champion, "may have been trained" in held.decision.why) == (None, True)


def test_a_refit_on_later_rows_is_recorded(tmp_path: Path) -> None:
    """A model's own ``prepare`` step can learn from more than its split says."""

    def prepare(context: steps.RunContext) -> Dataset:
        dataset = steps.prepare(context)
        return replace(dataset, validate=dataset.test)

    _, learned = Family(tmp_path).champion(flights_model(rounds=2, prepare=prepare))
    assert learned.until == START + MINUTE * 1_999 + 1


def test_a_useless_version_is_held_without_a_champion(tmp_path: Path) -> None:
    """Trees that never split make the same prediction for every row."""
    model = flights_model(rounds=2, parameters={"gamma": 1e9})
    decision = trained(tmp_path, Family(tmp_path).frame, model).decision
    assert decision == Hold("auc 0.5000 is no better than a constant prediction (0.5000)")


@pytest.mark.thorough
def test_another_seed_is_no_reason_to_hold_a_version(tmp_path: Path) -> None:
    """Gates without a significance level still hold whichever is a little worse."""
    family, model = Family(tmp_path), flights_model(gates=Gates(significance=0.01))
    champion, learned = family.champion(model)
    results = [family.challenge(replace(model, seed=n), champion, learned) for n in range(1, 7)]
    assert {type(result.decision) for result in results} == {Promote}
    seed = next(n for n, each in enumerate(results, 1) if "not significant" in each.decision.why)
    strict = family.challenge(replace(model, seed=seed, gates=Gates()), champion, learned)
    assert isinstance(strict.decision, Hold)


def test_tiny_scores_keep_their_digits():
    """With four decimals, both would be 0.0000."""
    decision = decide({"rmse": 3e-5}, {"rmse": 1.25e-5}, Gates(max_loss=0), "rmse")
    assert "rmse 3e-05 is worse than the champion's 1.25e-05" in decision.why


@pytest.mark.thorough
def test_a_run_reports_biased_probabilities_and_a_new_tensor_layout(tmp_path):
    """The challenger has class weights, and the champion's columns in another order."""
    family = Family(tmp_path)
    columns = {"delay": col("carrier_delay__mean_3h"), "distance": col("leg__distance")}
    champion, learned = family.champion(flights_model(columns=columns))
    reordered = dict(reversed(columns.items()))
    weighted = flights_model(columns=reordered, parameters={"scale_pos_weight": 30, "eta": 0.5})
    remarks = " ".join(map(str, family.challenge(weighted, champion, learned).remarks))
    for text in ("predicted probabilities average", "/v2 clients"):
        assert text in remarks
        assert text not in " ".join(map(str, champion.remarks))


@pytest.mark.thorough
@pytest.mark.parametrize("shift", [0, 30])
def test_a_run_reports_a_label_that_has_shifted(tmp_path, shift):
    """The model still beats every constant that could have been known."""
    rows = flights_frame()
    label = rows["leg__distance"].to_numpy() / 40 + shift * (np.arange(2_000) >= 1_600)
    pq.write_table(rows.set_column(2, "__label", pa.array(label)), tmp_path / "rows.parquet")
    frame = TrainingFrame(flights_plan(), (tmp_path / "rows.parquet",), {})
    result = trained(tmp_path / "run", frame, flights_model(answer="value", metric="rmse"))
    assert ("may have shifted" in " ".join(map(str, result.remarks))) == bool(shift)


def test_a_few_decisive_test_rows_are_pointed_out():
    """An outlier among numbers, or two positives."""
    labels = np.random.default_rng(0).normal(size=2_000)
    assert not [*noisy_metric_remarks("value", labels)]
    assert not [*noisy_metric_remarks("probability", labels > 2)]
    assert "only 2 test row" in str(next(noisy_metric_remarks("probability", np.arange(2_000) < 2)))
    assert "accounts for 100%" in str(next(noisy_metric_remarks("value", np.append(labels, 999))))
