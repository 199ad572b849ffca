"""Trees as arrays give what their own library gives for the same model."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import lightgbm
import numpy as np
import pytest
import xgboost
from hypothesis import example, given
from hypothesis import strategies as st

from tondo.training.package.parity import (
    TOLERANCE,
    decide_parity,
    max_score_difference,
    with_edge_cases,
)
from tondo.training.package.runtimes import open_runtime
from tondo.training.package.runtimes.xgboost_trees import OBJECTIVE_TRANSFORMS
from tondo.training.package.structure import check_structure

CATEGORIES = 7
OBJECTIVES = {
    "binary:logistic": {},
    "reg:squarederror": {},
    "reg:absoluteerror": {},
    "count:poisson": {},
    "reg:gamma": {},
    "reg:tweedie": {},
    "multi:softprob": {"num_class": 3},
    "reg:quantileerror": {"quantile_alpha": [0.1, 0.9]},
}


def check_single_rows(folder: Path, matrix: Any) -> None:
    """A row has the same score alone as in a batch, though the trees are walked differently."""
    trees = open_runtime("trees", folder)
    expected = trees.predict(matrix)
    for row in range(0, len(matrix), 40):
        np.testing.assert_array_equal(trees.predict(matrix[row : row + 1]), expected[row : row + 1])


def poisson_example(**parameters: object) -> Any:
    """A model of few rows with values, whose sums go far from the base and back."""
    usual = {"max_depth": 1, "eta": 0.3, "gamma": 0.0, "num_parallel_tree": 3}
    return example(
        objective="count:poisson",
        parameters={**usual, "max_cat_to_onehot": 1, **parameters},
        columns=1,
        rounds=19,
        missing=0.9,
        seed=0,
    )


@poisson_example()
@poisson_example(eta=1.0)
@poisson_example(max_depth=7, num_parallel_tree=1)
@given(
    objective=st.sampled_from(sorted(OBJECTIVES)),
    parameters=st.fixed_dictionaries(
        {
            "max_depth": st.integers(1, 7),
            "eta": st.sampled_from([0.01, 0.3, 1.0]),
            "gamma": st.sampled_from([0.0, 1.0, 1e6]),
            "num_parallel_tree": st.integers(1, 3),
            "max_cat_to_onehot": st.sampled_from([1, 4, 20]),
        }
    ),
    columns=st.integers(1, 5),
    rounds=st.integers(1, 40),
    missing=st.sampled_from([0.0, 0.1, 0.9]),
    seed=st.integers(0, 1_000),
)
def test_arrays_give_what_xgboost_gives(
    tmp_path_factory: pytest.TempPathFactory,
    objective: str,
    parameters: dict[str, object],
    columns: int,
    rounds: int,
    missing: float,
    seed: int,
) -> None:
    """Any answer and depth, with categories, missing and extreme values."""
    folder = tmp_path_factory.mktemp("model")
    random = np.random.default_rng(seed)
    matrix = random.normal(size=(200, columns + 1)).astype(np.float32).round(1)
    matrix[:, -1] = random.integers(0, CATEGORIES, 200)
    matrix[random.random(matrix.shape) < missing] = np.nan
    total = np.nan_to_num(matrix[:, :-1]).sum(axis=1) + (matrix[:, -1] % 3 == 1)
    label = np.digitize(total, [0.0, 1.0]) if "multi" in objective else (total > 0) * 1.0
    label = label + 1 if objective == "reg:gamma" else label  # which knows no zero
    kinds = ["q"] * columns + ["c"]
    rows = xgboost.DMatrix(matrix, label=label, feature_types=kinds, enable_categorical=True)
    settings = {"objective": objective, **OBJECTIVES[objective], **parameters, "nthread": 1}
    xgboost.train(settings, rows, rounds).save_model(folder / "model.ubj")
    sizes = [0] * columns + [CATEGORIES]
    parity = decide_parity(folder, "xgboost", matrix, sizes)
    assert parity.served == "trees", parity
    check_structure("trees", folder / "trees.safetensors", columns + 1)
    asked = with_edge_cases(matrix, sizes)
    library, trees = (open_runtime(kind, folder).predict(asked) for kind in ("xgboost", "trees"))
    if OBJECTIVE_TRANSFORMS[objective] == "none":
        np.testing.assert_array_equal(library, trees)
    assert max_score_difference(library, trees, OBJECTIVE_TRANSFORMS[objective]) <= TOLERANCE
    check_single_rows(folder, asked)


@given(
    objective=st.sampled_from(
        ["binary", "multiclass", "regression", "quantile", "poisson", "tweedie"]
    ),
    leaves=st.integers(2, 20),
    rounds=st.integers(1, 30),
    missing=st.sampled_from([0.0, 0.1, 0.9]),
    seed=st.integers(0, 1_000),
)
def test_arrays_give_what_lightgbm_gives(
    tmp_path_factory: pytest.TempPathFactory,
    objective: str,
    leaves: int,
    rounds: int,
    missing: float,
    seed: int,
) -> None:
    """Its thresholds are inclusive, its categories go left, and some columns never miss a value."""
    folder = tmp_path_factory.mktemp("model")
    random = np.random.default_rng(seed)
    matrix = random.normal(size=(200, 3)).astype(np.float32).round(1)
    matrix[:, 2] = random.integers(0, 40, 200)
    matrix[random.random(200) < missing, 1:] = np.nan
    total = matrix[:, 0] + (matrix[:, 2] % 3 == 1)
    label = np.digitize(total, [0.0, 1.0]) if objective == "multiclass" else (total > 0) * 1.0
    settings = {"objective": objective, "num_leaves": leaves, "min_data_per_group": 5}
    fixed = {"num_threads": 1, "verbosity": -1, "min_data_in_leaf": 3}
    settings |= {"num_class": 3} if objective == "multiclass" else {}
    rows = lightgbm.Dataset(matrix, label=label, categorical_feature=[2])
    booster = lightgbm.train({**settings, **fixed}, rows, rounds)
    (folder / "model.txt").write_text(booster.model_to_string())
    parity = decide_parity(folder, "lightgbm", matrix, [0, 0, 40])
    assert parity.served == "trees", parity
    check_structure("lightgbm", folder / "model.txt", 3)


def counts(seed: int) -> tuple[Any, Any]:
    """A matrix, and for each row a count that may be some ten thousand; none is zero."""
    random = np.random.default_rng(seed)
    matrix = random.normal(size=(1_000, 5)).astype(np.float32)
    usual = 1_000 * np.exp(matrix[:, 0] + 0.5 * matrix[:, 1] * matrix[:, 2])
    return matrix, random.poisson(usual) + 1.0


@pytest.mark.sampled
@pytest.mark.parametrize("eta", [0.1, 1.0])
@pytest.mark.parametrize("objective", ["count:poisson", "reg:gamma", "reg:tweedie"])
def test_arrays_serve_large_counts_of_xgboost(tmp_path: Path, objective: str, eta: float) -> None:
    """Sums are rounded as XGBoost rounds them, so that the exponential enlarges no difference."""
    matrix, label = counts(0)
    settings = {"objective": objective, "eta": eta, "nthread": 1}
    booster = xgboost.train(settings, xgboost.DMatrix(matrix, label=label), 200)
    booster.save_model(tmp_path / "model.ubj")
    assert booster.inplace_predict(matrix).max() > 10_000
    parity = decide_parity(tmp_path, "xgboost", matrix)
    assert parity.served == "trees", parity


@pytest.mark.parametrize("eta", [0.1, 1.0])
@pytest.mark.parametrize("objective", ["poisson", "gamma", "tweedie"])
def test_arrays_serve_large_counts_of_lightgbm(tmp_path: Path, objective: str, eta: float) -> None:
    """LightGBM adds up with more digits; what float32 lacks of them is no reason to refuse."""
    matrix, label = counts(0)
    settings = {"objective": objective, "learning_rate": eta, "num_threads": 1, "verbosity": -1}
    booster = lightgbm.train(settings, lightgbm.Dataset(matrix, label=label), 30)
    (tmp_path / "model.txt").write_text(booster.model_to_string())
    assert np.asarray(booster.predict(matrix)).max() > 5_000
    parity = decide_parity(tmp_path, "lightgbm", matrix)
    assert parity.served == "trees", parity


def test_large_exponential_scores_may_differ_as_their_exponents_may() -> None:
    """An exponent of 10 has ten times the error of 1; a score of another leaf is still noticed."""
    scores = np.exp([-5.0, 0.0, 1.0, 10.0])
    allowed = np.array([100.0, 1.0, 1.0, 10.0]) * TOLERANCE
    assert max_score_difference(scores, scores * (1 + 0.9 * allowed), "exp") <= TOLERANCE
    for place in range(len(scores)):
        wrong = scores.copy()
        wrong[place] *= 1 + 2 * allowed[place]
        assert max_score_difference(scores, wrong, "exp") > TOLERANCE
    assert max_score_difference(scores, scores * (1 + 0.9 * allowed)) > TOLERANCE
