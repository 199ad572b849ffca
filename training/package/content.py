"""What a trainer hands over to be written as a package."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import pyarrow as pa

from tondo.features.definitions.plan import ServicePlan
from tondo.training.package.answer import PROBABILITY, Answer
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.baseline import Bins
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.partitions import Partitions


@dataclass(frozen=True, slots=True, eq=False)
class PackageContent:
    """The data needed to write a model package.

    Attributes:
        model: The model file. For XGBoost, UBJSON truncated at the best round, without
            feature names.
        samples: Sample rows of service outputs.
        reference: Histograms of the training features.
        score_rows: Held-out rows whose scores form the baseline for prediction drift.
        expected: The trainer's scores for ``score_rows``, if available.
        answer: The kind and shape of the model's output.
        drift_rows: Replaces ``score_rows`` in the baseline, if those are not typical.
        weights: The tensors of a user's network, which are kept so that training can continue.
        partitions: The models that replace ``model`` for some rows.
    """

    family: str
    plan: ServicePlan
    columns: tuple[MatrixColumn, ...]
    model: bytes
    objective: str
    samples: pa.Table
    reference: Mapping[str, Bins]
    score_rows: Matrix
    primary_metric: str
    framework: str = "xgboost"
    framework_version: str = ""
    expected: Floats | None = None
    answer: Answer = PROBABILITY
    drift_rows: Matrix | None = None
    weights: bytes = b""
    partitions: Partitions | None = None
