"""Compares a converted model with the original estimator."""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.training.package.answer import Answer
from tondo.training.package.arrays import Floats
from tondo.training.package.columns import (
    MatrixColumn,
    compile_table,
    input_names,
    matrix_dtype,
    matrix_from_columns,
    narrowed,
)
from tondo.training.package.own_code.estimator import answers
from tondo.training.package.parity import FLOAT32_TOLERANCE, max_score_difference
from tondo.training.package.reasons import summarize_error
from tondo.training.package.runtimes import Runtime, open_runtime, temporary_model
from tondo.training.package.structure import check_structure
from tondo.training.trainers.estimators.graph import NotConvertible
from tondo.training.trainers.estimators.probes import Probe, ProbedColumn, generate_probes
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset


class NoAnswer(BadInput):
    """Raised when an estimator fails to predict."""


@dataclass(frozen=True, slots=True, eq=False)
class ReferenceEstimator:
    """The original estimator and its input spec, in the format of ``own_code.estimator``."""

    estimator: Any
    about: Mapping[str, Any]

    def answers(self, rows: Any) -> Floats:
        """Returns the estimator's predictions for a data frame. Raises NoAnswer."""
        try:
            with warnings.catch_warnings(action="ignore"):  # unusual probe values cause warnings
                return np.asarray(answers(self.estimator, self.about, rows), np.float64)
        except Exception as error:  # an estimator can raise anything
            raise NoAnswer(summarize_error(error)) from error


def verify_conversion(
    fitted_model: FittedModel,
    reference: ReferenceEstimator,
    dataset: Dataset,
    expected_scores: Floats,
    columns: Mapping[str, ProbedColumn],
) -> None:
    """Checks that a converted model predicts the same values as the original estimator.

    The check covers the validation rows, for which ``expected_scores`` contains the original
    predictions, and edge cases generated from ``columns``. Raises NotConvertible on a mismatch, or
    DamagedData if the converted model cannot be loaded.
    """
    with temporary_model(fitted_model.framework, fitted_model.model) as file:
        check_structure(fitted_model.framework, file, len(input_names(fitted_model.columns)))
        runtime = open_runtime(fitted_model.framework, file.parent, dataset.answer)
    scale = _comparison_scale(expected_scores, dataset.answer)

    def compare(matrix: Any, baseline: Floats, description: str) -> None:
        if len(matrix):
            _check_predictions_match(
                runtime,
                matrix,
                dataset.answer.sort_quantiles(baseline),
                scale,
                description,
                fitted_model,
            )

    prepare = compile_table(dataset.plan, fitted_model.columns)
    compare(prepare(dataset.validate.table), expected_scores, "the validation rows")
    for probe in generate_probes(
        dataset.float_frame("validate"), columns, matrix_dtype(fitted_model.columns)
    ):
        baseline = _predict_probe(reference, probe)
        if baseline is not None:
            is_finite = np.isfinite(baseline).reshape(len(baseline), -1).all(axis=1)
            matrix = _to_matrix(fitted_model.columns, probe.rows)[is_finite]
            compare(matrix, baseline[is_finite], probe.about)


def _comparison_scale(expected_scores: Floats, output_spec: Answer) -> Floats | float:
    """Returns the scale at which each output is compared.

    The tolerance is absolute for scores below 1, so it would accept any output for a label whose
    values are all tiny.
    """
    if output_spec.kind in ("probability", "classes"):
        return 1.0
    max_magnitude = np.abs(expected_scores).max(axis=0, initial=0.0)
    return np.asarray(np.where(max_magnitude > 0, np.minimum(max_magnitude, 1.0), 1.0))


def _predict_probe(reference: ReferenceEstimator, probe: Probe) -> Floats | None:
    """Returns the predictions for a probe, or None if the estimator rejects extreme values."""
    try:
        return reference.answers(probe.rows)
    except NoAnswer as error:
        if probe.is_extreme:
            return None
        raise NotConvertible(f"it raises an error for {probe.about}: {error.what}") from error


def _check_predictions_match(
    runtime: Runtime,
    matrix: Any,
    expected_scores: Floats,
    scale: Floats | float,
    description: str,
    fitted_model: FittedModel,
) -> None:
    format_name = "in ONNX" if fitted_model.framework == "onnx" else "as a model file"
    try:
        max_error = max_score_difference(expected_scores / scale, runtime.predict(matrix) / scale)
    except Exception as error:  # each runtime raises different errors
        raise NotConvertible(
            f"{format_name}, it fails for {description}: {summarize_error(error)}"
        ) from error
    if max_error > FLOAT32_TOLERANCE:
        raise NotConvertible(
            f"its answers differ by {max_error:.2g} {format_name}, for {description}"
        )


def _to_matrix(columns: Sequence[MatrixColumn], rows: Any) -> Any:
    values = [pa.array(rows[c.name].to_numpy(), _arrow_type(c), from_pandas=True) for c in columns]
    return narrowed(matrix_from_columns(columns, values), matrix_dtype(columns))


def _arrow_type(column: MatrixColumn) -> pa.DataType:
    if column.length is not None:
        return pa.list_(pa.float64())
    return pa.float64() if column.categories is None else pa.string()
