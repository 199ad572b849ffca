"""Refitting on the validation rows, and weighting rows by their age."""

from __future__ import annotations

from dataclasses import replace

import numpy as np
import pyarrow as pa
import pyarrow.parquet as pq
import pytest

from tests.support.training.learnable_flights import flights_frame, flights_model, flights_plan
from tests.support.training.run import Runner
from tests.support.training.trained import tried_here
from tondo.features import hours, ref
from tondo.features.errors import DefinitionError
from tondo.training import Gates, RandomSplit, Spine, steps
from tondo.training.dataset import Split, TrainingFrame, read_rows, write_split
from tondo.training.gates.promotion import Hold
from tondo.training.rows.training_rows import concat_splits
from tondo.training.trainers.local import local_trainer

ROWS = 1_000
AGE = np.arange(ROWS)[::-1]
"""In minutes."""
LABELS = np.sqrt(np.arange(ROWS))


def _run(folder, framework="xgboost", **changes):
    """A run whose only feature is constant, so that the best model is the mean of its labels."""
    frame = flights_frame(ROWS).drop_columns(["__label", "leg__distance"])
    frame = frame.append_column("__label", pa.array(LABELS))
    pq.write_table(frame.append_column("leg__distance", pa.array([1.0] * ROWS)), folder / "rows")
    runner = Runner(folder)
    runner.frames = {"late": TrainingFrame(flights_plan(), (folder / "rows",), {})}
    runner.ports = replace(runner.ports, trainer=local_trainer(framework))
    columns = {"distance": ref("leg:distance")}
    model = flights_model(
        ROWS, answer="value", metric="", columns=columns, parameters={}, framework=framework
    )
    with tried_here():
        return runner.run(replace(model, **changes), "run")


@pytest.mark.sampled
@pytest.mark.parametrize("framework", ["xgboost", "lightgbm"])
@pytest.mark.parametrize(("refit", "half_life"), [(True, 0), (False, hours(1)), (True, hours(2))])
def test_the_model_is_the_weighted_mean_of_its_rows(tmp_path, framework, refit, half_life):
    """It learns from the first 60 % of the rows, or 80 % with a refit, and never from the rest."""
    result = _run(tmp_path, framework, refit=refit, half_life=half_life)
    learned = slice(800 if refit else 600)
    weights = 0.5 ** (AGE[learned] / (half_life / hours(1) * 60)) if half_life else None
    expected = np.abs(LABELS[800:] - np.average(LABELS[learned], weights=weights)).mean()
    assert result.evaluation.value("mae") == pytest.approx(expected, rel=1e-4)
    assert (result.evaluation.value("mae", "validate") is None) == refit


@pytest.mark.parametrize(("refit", "half_life"), [(False, hours(1)), (True, hours(1))])
def test_the_constant_has_the_same_rows_and_weights(tmp_path, refit, half_life):
    """A recent mean beats the plain means of a rising label, but is a constant all the same."""
    result = _run(tmp_path, refit=refit, half_life=half_life, metric="rmse", rounds=2)
    assert isinstance(result.decision, Hold)
    weights = 0.5 ** (AGE[:800] / 60)
    best = np.average(LABELS[:800], weights=weights) if refit else LABELS[600:800].mean()
    assert f"prediction ({np.sqrt(np.mean((LABELS[800:] - best) ** 2)):.4f})" in result.decision.why


def test_the_lineage_restores_both_settings(tmp_path):
    """A rebuild applies the recorded parameters to the model's file."""
    parameters = _run(tmp_path, refit=True, half_life=hours(2)).version.lineage.parameters
    model = flights_model(ROWS, answer="value", metric="").with_settings(parameters)
    assert (model.refit, model.half_life) == (True, hours(2))
    assert not {"refit", "half_life"} & set(model.parameters)


def test_an_own_train_step_gets_a_remark(tmp_path):
    """Only the default step is known to apply the settings."""
    result = _run(tmp_path, refit=True, train=steps.fit)
    assert any(str(remark).startswith("refit has no effect") for remark in result.remarks)


@pytest.mark.thorough
def test_a_refitted_model_cannot_pass_on_the_rows_that_it_has_learned(tmp_path):
    """Deep trees memorize random labels, which would look like skill on the validation rows."""
    runner, decisions = Runner(tmp_path), []
    model = flights_model(
        ROWS, refit=True, early_stopping=0, parameters={}, gates=Gates(significance=0.001)
    )
    for seed in range(4):
        labels = pa.array(np.random.default_rng(seed).integers(0, 2, ROWS).astype(float))
        frame = flights_frame(ROWS).drop_columns(["__label"]).append_column("__label", labels)
        pq.write_table(frame, tmp_path / f"{seed}.parquet")
        runner.frames = {"late": TrainingFrame(flights_plan(), (tmp_path / f"{seed}.parquet",), {})}
        with tried_here():
            decisions.append(runner.run(model, f"run-{seed}").decision)
    assert all(isinstance(decision, Hold) for decision in decisions)
    assert any("not significantly better" in decision.why for decision in decisions)


def test_weights_stay_with_their_rows_in_each_shard(tmp_path):
    """Workers read every n-th row of the file."""
    split = Split(pa.table({}), LABELS.reshape(-1, 1).astype(np.float32), LABELS)
    rows = read_rows(write_split(tmp_path / "rows", split, LABELS * 2), shard=1, shards=3)
    assert rows.matrix.shape == (333, 1)
    assert np.array_equal(rows.weight, rows.label * 2)


def test_groups_of_two_splits_stay_apart():
    """Each split numbers its groups from 0."""
    split = Split(pa.table({"x": [1, 2, 3]}), np.zeros((3, 1)), np.zeros(3), np.array([0, 0, 1]))
    assert concat_splits(split, split).group.tolist() == [0, 0, 1, 2, 2, 3]


@pytest.mark.parametrize(
    ("changes", "reason"),
    [
        ({"half_life": 90}, "half_life"),
        ({"half_life": "90d"}, "half_life"),
        ({"half_life": hours(1), "framework": "torch"}, "needs xgboost or lightgbm"),
        (
            {
                "half_life": hours(1),
                "spine": Spine("lake.t", label="y"),
                "split": RandomSplit("id"),
            },
            "has no time",
        ),
        ({"refit": "no"}, "true or false"),
    ],
)
def test_settings_that_cannot_apply_are_refused(changes, reason):
    """A bare number would be microseconds."""
    with pytest.raises(DefinitionError, match=reason):
        flights_model(**changes)
