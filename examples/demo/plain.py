"""Baseline XGBoost training that uses neither Tondo nor Ray."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import xgboost

from tondo.training.dataset import read_split


def read_matrices(train_path: Path, validation_path: Path, threads: int) -> tuple[Any, Any]:
    """Loads the training and validation files as XGBoost matrices."""
    matrix, label = read_split(train_path)
    train_matrix = xgboost.QuantileDMatrix(matrix, label=label, nthread=threads)
    matrix, label = read_split(validation_path)
    return train_matrix, xgboost.DMatrix(matrix, label=label, nthread=threads)


def fit_booster(
    matrices: tuple[Any, Any],
    parameters: Mapping[str, Any],
    rounds: int,
    early_stopping: int = 0,
    callbacks: Sequence[Any] = (),
) -> Any:
    """Trains a booster on (training, validation) matrices, with optional early stopping."""
    train_matrix, validation_matrix = matrices
    return xgboost.train(
        {**parameters, "tree_method": "hist"},
        train_matrix,
        num_boost_round=rounds,
        evals=[(validation_matrix, "validate")],
        early_stopping_rounds=early_stopping or None,
        callbacks=list(callbacks),
        verbose_eval=False,
    )
