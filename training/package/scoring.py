"""Batch scoring with diagnostics for failed predictions."""

from __future__ import annotations

import pyarrow as pa

from tondo.features.errors import TondoError
from tondo.training.package.arrays import Floats
from tondo.training.package.failures import prediction_failure
from tondo.training.package.file_columns import join_names
from tondo.training.package.own_code.failing_columns import describe_failing_values
from tondo.training.package.own_code.process import CodeFailed
from tondo.training.package.package import Package
from tondo.training.package.runtimes.port import Runtime


def score_table(name: str, package: Package, runtime: Runtime, table: pa.Table) -> Floats:
    """Scores a feature table. On failure, raises a TondoError that mentions ``name``."""
    matrix = package.prepare_table(table)
    try:
        return runtime.predict(matrix)
    except TondoError, MemoryError:
        raise
    except Exception as error:  # each library has its own errors
        failure = prediction_failure(name, error)
        if isinstance(error, CodeFailed):
            samples = package.prepare_table(package.samples())
            if causes := describe_failing_values(
                runtime, package.manifest.columns, matrix, samples
            ):
                message = f"{failure.what} (caused by {join_names(causes)})"
                failure = type(failure)(message, failure.hint)
        raise failure from error
