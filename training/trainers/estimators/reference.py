"""An estimator in its own library, with which every converted copy of it is compared."""

from __future__ import annotations

import warnings
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory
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
    matrix_of_columns,
    narrowed,
)
from tondo.training.package.own_code.estimator import answers
from tondo.training.package.parity import FLOAT32_TOLERANCE, difference
from tondo.training.package.reasons import reason
from tondo.training.package.runtimes import FILES, Runtime, open_runtime
from tondo.training.package.structure import check_structure
from tondo.training.trainers.estimators.graph import NotConvertible
from tondo.training.trainers.estimators.probes import Probe, ProbedColumn, probes
from tondo.training.trainers.port import FittedModel

if TYPE_CHECKING:
    from tondo.training.dataset import Dataset


class NoAnswer(BadInput):
    """An estimator raised an error for some rows."""


@dataclass(frozen=True, slots=True, eq=False)
class Reference:
    """An estimator, and how it reads rows: ``about`` is as in ``own_code.estimator.answers``."""

    estimator: Any
    about: Mapping[str, Any]

    def answers(self, rows: Any) -> Floats:
        """Its answers for a data frame. Raises NoAnswer."""
        try:
            with warnings.catch_warnings(action="ignore"):  # about the odd values of probes
                return np.asarray(answers(self.estimator, self.about, rows), np.float64)
        except Exception as error:  # an estimator can raise anything
            raise NoAnswer(reason(error)) from error


def check_equal(
    fitted: FittedModel,
    reference: Reference,
    dataset: Dataset,
    expected: Floats,
    columns: Mapping[str, ProbedColumn],
) -> None:
    """Raises NotConvertible unless a converted model answers as its estimator does.

    They are compared on the validation rows, whose answers are ``expected``, and on rows that are
    generated from the ``columns``. Raises DamagedData if no runtime would load the model.
    """
    with TemporaryDirectory() as folder:
        file = Path(folder, FILES[fitted.framework])
        file.write_bytes(fitted.model)
        check_structure(fitted.framework, file, len(input_names(fitted.columns)))
        runtime = open_runtime(fitted.framework, Path(folder), dataset.answer)
    scale = _scale(expected, dataset.answer)

    def compare(matrix: Any, right: Floats, rows: str) -> None:
        if len(matrix):
            _compare(runtime, matrix, dataset.answer.in_order(right), scale, rows, fitted)

    prepare = compile_table(dataset.plan, fitted.columns)
    compare(prepare(dataset.validate.table), expected, "the validation rows")
    for probe in probes(dataset.frame("validate"), columns):
        right = _answers(reference, probe)
        if right is not None:
            is_answered = np.isfinite(right).reshape(len(right), -1).all(axis=1)
            matrix = _matrix(fitted.columns, probe.rows)[is_answered]
            compare(matrix, right[is_answered], probe.about)


def _scale(expected: Floats, answer: Answer) -> Floats | float:
    """The unit in which each part of the answer is compared.

    The tolerance is absolute for scores below 1, so it would accept any answer for a label whose
    values are all tiny.
    """
    if answer.kind in ("probability", "classes"):
        return 1.0
    largest = np.abs(expected).max(axis=0, initial=0.0)
    return np.asarray(np.where(largest > 0, np.minimum(largest, 1.0), 1.0))


def _answers(reference: Reference, probe: Probe) -> Floats | None:
    """The estimator's answers; None if it refuses extreme values, which need no comparison."""
    try:
        return reference.answers(probe.rows)
    except NoAnswer as error:
        if probe.is_extreme:
            return None
        raise NotConvertible(f"it raises an error for {probe.about}: {error.what}") from error


def _compare(
    runtime: Runtime,
    matrix: Any,
    right: Floats,
    scale: Floats | float,
    rows: str,
    fitted: FittedModel,
) -> None:
    form = "in ONNX" if fitted.framework == "onnx" else "as a model file"
    try:
        largest = difference(right / scale, runtime.predict(matrix) / scale)
    except Exception as error:  # each runtime has errors of its own
        raise NotConvertible(f"{form}, it fails for {rows}: {reason(error)}") from error
    if largest > FLOAT32_TOLERANCE:
        raise NotConvertible(f"its answers differ by {largest:.2g} {form}, for {rows}")


def _matrix(columns: Sequence[MatrixColumn], rows: Any) -> Any:
    values = [pa.array(rows[c.name].to_numpy(), _type(c), from_pandas=True) for c in columns]
    return narrowed(matrix_of_columns(columns, values))


def _type(column: MatrixColumn) -> pa.DataType:
    if column.length is not None:
        return pa.list_(pa.float64())
    return pa.float64() if column.categories is None else pa.string()
