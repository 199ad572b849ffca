"""``each_segment`` and ``each_output`` hold real losses, and let equally good versions pass."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from typing import Any

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.trained import trained
from tondo.training import Gates, Metric, Spine
from tondo.training.dataset import TrainingFrame
from tondo.training.gates.parts import worse_part
from tondo.training.gates.promotion import Hold, Promote
from tondo.training.package.answer import Answer
from tondo.training.scoring.jackknife import Predictions
from tondo.training.scoring.metrics import Outcomes

pytestmark = pytest.mark.usefixtures("no_plots")

SIZES = [50] * 10 + [100] * 5 + [300] * 4 + [2_000]
SEGMENTS = {
    f"city=c{k}": rows
    for k, rows in enumerate(np.split(np.arange(sum(SIZES)), np.cumsum(SIZES)[:-1]))
}


def segment_verdict(
    metric: str, seed: int, tolerance: float, damaged: str = "", weighted: bool = False
) -> str:
    """Compares two models with independent errors of the same size, except in ``damaged``."""
    rng, count = np.random.default_rng(seed), sum(SIZES)
    kind = "value" if metric in ("rmse", "mae") else "probability"
    signal = rng.normal(size=count) + np.repeat(rng.uniform(-3, 0, len(SIZES)), SIZES)
    label = signal + rng.logistic(size=count)
    guesses = signal + rng.normal(0, 0.5, (2, count))
    if damaged:
        guesses[0, SEGMENTS[damaged]] += rng.normal(0, 3, len(SEGMENTS[damaged]))
    if kind == "probability":
        label, guesses = (label > 0).astype(float), 1 / (1 + np.exp(-guesses))
    weight = rng.lognormal(size=count) if weighted else None
    pair = (Predictions(Outcomes(label, each, weight=weight), Answer(kind)) for each in guesses)
    model = flights_model(
        answer=kind, metric=metric, segments=["city"], gates=Gates(each_segment=tolerance)
    )
    return worse_part(model, pa.table({"city": label}), np.arange(count), *pair, SEGMENTS)


@pytest.mark.thorough
@pytest.mark.parametrize(
    ("metric", "weighted"),
    [("rmse", False), ("mae", True), ("auc", False), ("auc", True), ("average_precision", False)],
)
def test_equally_good_versions_are_rarely_held_in_any_of_many_segments(
    metric: str, weighted: bool
) -> None:
    """At a level of 1%, more than 4 holds in 100 have a probability of 0.3%."""
    assert sum(bool(segment_verdict(metric, seed, 0, "", weighted)) for seed in range(100)) <= 4


@pytest.mark.thorough
def test_a_few_heavy_rows_do_not_make_a_difference_significant() -> None:
    """Counting the groups instead of their weights held 12 of these."""
    assert sum(bool(segment_verdict("mae", seed, 0, "", True)) for seed in range(1_000, 1_300)) <= 6
    assert segment_verdict("mae", 0, 0.02, "city=c19", weighted=True)


@pytest.mark.parametrize("metric", ["rmse", "auc"])
def test_a_loss_in_one_segment_is_held_unless_it_is_tolerated(metric: str) -> None:
    assert "in the segment 'city=c19' is worse" in segment_verdict(metric, 0, 0.02, "city=c19")
    assert not segment_verdict(metric, 0, 1, "city=c19")


def test_only_rows_that_the_champion_has_not_seen_count() -> None:
    rng, rows = np.random.default_rng(0), np.arange(200, 400)
    label = rng.normal(size=200)
    pair = [
        Predictions(Outcomes(label, label + scale * rng.normal(size=200)), Answer("value"))
        for scale in (np.repeat([5, 1], 100), 1)
    ]
    model = flights_model(answer="value", metric="", segments=["k"], gates=Gates(each_segment=0.02))
    segments = {"k=seen": np.arange(100), "k=bad": np.arange(100, 300), "k=ok": np.arange(300, 400)}
    problem = worse_part(model, pa.table({"k": np.arange(400)}), rows, *pair, segments)
    assert "'k=bad'" in problem
    assert "more of" not in problem


@pytest.mark.parametrize(
    ("metric", "name"),
    [
        ("rmse", "rmse"),
        (Metric("gap", per_row=lambda y, p: abs(y - p), better="lower"), "gap"),
        (Metric("gap", per_row=lambda y, p: abs(y - p).sum(axis=1), better="lower"), "rmse"),
    ],
)
def test_a_small_output_is_not_hidden_by_a_large_one(metric: Any, name: str) -> None:
    rng, answer = np.random.default_rng(0), Answer("values", ("minutes", "late"))
    label = rng.normal(size=(1_000, 2)) * [30, 0.5]
    better, worse = (
        Predictions(Outcomes(label, label + rng.normal(size=label.shape) * scales), answer)
        for scales in ([10, 0.1], [10, 0.2])
    )
    spine = Spine("lake.flights", "departed_at", {"minutes": "m", "late": "l"})
    model = flights_model(
        answer="values", spine=spine, metric=metric, gates=Gates(each_output=0.02)
    )
    table, rows = pa.table({"k": np.arange(1_000)}), np.arange(1_000)
    problem = worse_part(model, table, rows, worse, better, {})
    assert problem.startswith(name)
    assert "for target=late is worse" in problem
    assert not worse_part(model, table, rows, better, worse, {})


def test_each_quantile_is_compared_by_its_own_loss() -> None:
    label, answer = np.random.default_rng(0).normal(size=2_000), Answer("quantiles", ("0.1", "0.9"))
    good, narrow = (
        Predictions(Outcomes(label, np.tile([-1.28, upper], (2_000, 1))), answer)
        for upper in (1.28, 0.3)
    )
    model = flights_model(
        answer="quantiles", metric="", quantiles=(0.1, 0.9), gates=Gates(each_output=0.02)
    )
    problem = worse_part(model, pa.table({"k": label}), np.arange(2_000), narrow, good, {})
    assert "for quantile=0.9 is worse" in problem


def test_a_run_that_is_better_overall_is_held_for_one_segment(tmp_path: Path) -> None:
    rows = flights_frame()
    is_boston = rows["leg__dest"].to_numpy() == "BOS"
    label = np.where(is_boston, 5.0, rows["leg__distance"].to_numpy() / 10)
    rows = rows.drop_columns("__label").append_column("__label", [label])
    pq.write_table(rows, tmp_path / "rows.parquet")
    biased = label + 20 * is_boston * (np.arange(len(label)) < 1_600)
    pq.write_table(rows.set_column(len(rows.schema) - 1, "__label", [biased]), tmp_path / "biased")
    old, new = (
        TrainingFrame(flights_plan(), (tmp_path / k,), {}) for k in ("rows.parquet", "biased")
    )
    model = flights_model(answer="value", metric="", segments=["leg:dest"])
    champion = trained(tmp_path / "1", old, replace(model, without=("leg:distance",))).package
    assert isinstance(trained(tmp_path / "2", new, model, champion=champion).decision, Promote)
    gated = replace(model, gates=Gates(each_segment=0.02))
    decision = trained(tmp_path / "3", new, gated, champion=champion).decision
    assert isinstance(decision, Hold)
    assert "'leg:dest=BOS'" in decision.why
