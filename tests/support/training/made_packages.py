"""Real packages of small models, in an artifact store."""

from __future__ import annotations

import tempfile
from pathlib import Path

import numpy as np
import pyarrow as pa
import xgboost

from tests.support.training.learnable_flights import flights_frame, flights_plan
from tondo.features import col
from tondo.features.definitions.plan import ServicePlan
from tondo.training.artifacts import LocalArtifacts
from tondo.training.package import PackageContent, compile_table, matrix_columns, write_package
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.columns import category_sizes

FAMILY = "flights.arrival_delay"
Stored = tuple[Path, str]


def store(
    folder: Path,
    service: str = "late_request_only",
    column: str = "leg__distance",
    answer: Answer = PROBABILITY,
) -> Stored:
    """A store in a folder with one real package, and its digest."""
    root = folder / "store"
    return root, put(root, flights_plan(service), flights_frame(300), column, answer=answer)


def put(
    root: Path,
    plan: ServicePlan,
    frame: pa.Table,
    column: str,
    family: str = FAMILY,
    answer: Answer = PROBABILITY,
) -> str:
    """The digest of a new package in a store: a few trees that read one column of the frame.

    With classes as answer, they follow each other in the frame.
    """
    columns = matrix_columns(plan, {"x": col(column)}, frame)
    types = ["c" if size else "q" for size in category_sizes(columns)]
    matrix = compile_table(plan, columns)(frame)
    label, objective = frame["__label"].to_numpy(), "binary:logistic"
    settings: dict[str, object] = {"max_depth": 2, "nthread": 1}
    if answer.names:
        label, objective = np.arange(len(label)) % len(answer.names), "multi:softprob"
        settings["num_class"] = len(answer.names)
    settings["objective"] = objective
    data = xgboost.DMatrix(matrix, label=label, feature_types=types, enable_categorical=True)
    booster = xgboost.train(settings, data, 3)
    content = PackageContent(
        family=family,
        plan=plan,
        columns=columns,
        model=bytes(booster.save_raw("ubj")),
        objective=objective,
        samples=frame.slice(0, 20),
        reference={},
        score_rows=matrix[:100],
        primary_metric="auc",
        answer=answer,
    )
    with tempfile.TemporaryDirectory() as folder:
        write_package(Path(folder, "package"), content)
        return LocalArtifacts(root).put(Path(folder, "package"))
