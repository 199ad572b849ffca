"""Warns if a custom model expects boolean or integer columns, which it receives as float64."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from pathlib import Path
from tempfile import TemporaryDirectory

import numpy as np

from tondo.features.findings import Finding
from tondo.features.language.types import infer_dtype
from tondo.features.values.distinct import sorted_distinct
from tondo.training.package import Package, Runtime
from tondo.training.package.arrays import Matrix
from tondo.training.package.columns import output_types
from tondo.training.package.file_columns import join_names
from tondo.training.package.own_code.archive import read_metadata, with_metadata
from tondo.training.package.own_code.independence import scores_match
from tondo.training.package.own_code.main import DECLARED, NUMBER
from tondo.training.package.own_code.process import CodeFailed, ProcessEnded
from tondo.training.package.own_code.runtime import OwnCodeRuntime
from tondo.training.package.runtimes import FILES

_SAMPLE_ROWS, _MAX_DISTINCT_VALUES, _TIMEOUT_S = 100, 16, 30
_CONVERSIONS = {"bool": "eq(1)", "int": 'astype("Int64")'}
"""Null-safe conversions. For NaN, astype(bool) returns True and astype(int) raises an error."""


def declared_type_remarks(package: Package, rows: Matrix) -> Iterator[Finding]:
    """Warns about columns that would change the predictions if passed as their declared type."""
    file, columns = package.path / FILES["python"], package.manifest.columns
    metadata, schema = read_metadata(file), output_types(package.plan)
    dtypes = [infer_dtype(column.expr, schema) for column in columns]
    indexes = [
        index
        for index, dtype in enumerate(dtypes)
        if dtype in _CONVERSIONS and metadata["columns"][columns[index].name] == NUMBER
    ]
    # An estimator gets the types that it was fitted on.
    if (
        not indexes
        or "frame_types" in metadata
        or metadata["class"] in ("estimator:Estimator", "tondo_estimator:Estimator")
    ):
        return
    kinds = metadata["columns"] | {columns[index].name: DECLARED for index in indexes}
    sensitive_indexes: list[int] = []
    with TemporaryDirectory() as folder, suppress(CodeFailed, ProcessEnded):
        temp_path = Path(folder, file.name)
        temp_path.write_bytes(with_metadata(file.read_bytes(), columns=kinds))
        with closing(OwnCodeRuntime(temp_path, package.manifest.answer)) as runtime:
            sensitive_indexes.extend(_sensitive_columns(runtime, rows, indexes))
    for dtype, conversion in _CONVERSIONS.items():
        if names := [columns[index].name for index in sensitive_indexes if dtypes[index] == dtype]:
            yield Finding(
                "input-values",
                f"predict receives {join_names(names)} as float64, but returns different "
                f"results for {dtype}",
                "Pass declared_types=True to custom_model, or cast each column, as in "
                f'rows["{names[0]}"].{conversion}, or use astype(float) to keep this behavior.',
            )


def _sensitive_columns(runtime: Runtime, rows: Matrix, indexes: Sequence[int]) -> Iterator[int]:
    """Yields the indexes of columns whose dtype affects the predictions.

    Columns are tested separately, so that an error in one does not mask the others.
    """
    deadline = time.monotonic() + _TIMEOUT_S
    for index in indexes:
        sample = _sample_non_null_rows(rows, index)
        if not len(sample) or time.monotonic() > deadline:
            continue
        float_rows = sample.copy()
        float_rows[:, indexes] = sample[:, indexes].astype(np.float64)
        typed_rows = float_rows.copy()
        typed_rows[:, index] = sample[:, index]
        with suppress(CodeFailed):  # then the code was written for floats
            if not scores_match(runtime.predict(typed_rows), runtime.predict(float_rows)).all():
                yield index


def _sample_non_null_rows(rows: Matrix, index: int) -> Matrix:
    """Samples rows in which a column is not null, making sure to include rare values."""
    values = rows[:, index].astype(np.float64)
    valid_rows = np.flatnonzero(~np.isnan(values))
    distinct_rows = valid_rows[
        np.unique(values[valid_rows], return_index=True)[1][:_MAX_DISTINCT_VALUES]
    ]
    sampled_rows = valid_rows[:: 1 + len(valid_rows) // _SAMPLE_ROWS]
    sample: Matrix = rows[sorted_distinct(sampled_rows, distinct_rows)]
    return sample
