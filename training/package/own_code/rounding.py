"""Detects integers that lose precision when passed to custom code as float64.

A class gets large integers exactly, or fails. For imported files and stored versions, which were
built on floats, this is a warning.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import numpy as np

from tondo.features.findings import Finding
from tondo.features.values.integers import MAX_EXACT_INT
from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.file_columns import join_names
from tondo.training.package.fitted_types import FamilyRows
from tondo.training.package.own_code.main import NUMBER


def lossy_sample_columns(columns: Sequence[MatrixColumn], rows: FamilyRows) -> list[str]:
    """Returns the integer columns whose sample values lose precision as float64."""
    names = []
    for column in columns:
        if rows.dtype(column) == "int":
            values = rows.values(column).drop_null().to_numpy()
            if any(map(_loses_precision, values[np.abs(values) > MAX_EXACT_INT])):
                names.append(column.name)
    return names


def lossy_matrix_columns(matrix: Matrix, numbers: Floats, kinds: Mapping[str, str]) -> set[str]:
    """Returns the columns that lost precision when ``matrix`` was cast to ``numbers``."""
    is_large = np.abs(numbers) >= MAX_EXACT_INT
    if not is_large.any():
        return set()
    columns = [(index, name) for index, name in enumerate(kinds) if kinds[name] == NUMBER]
    return {
        name
        for (index, name), rows in zip(columns, is_large.T, strict=True)
        if any(map(_loses_precision, matrix[rows, index]))
    }


def rounding_warning(names: Collection[str]) -> Finding | None:
    """Returns a precision-loss warning for the columns, or None if there are none."""
    warning = Finding(
        "precision-loss",
        f"integers beyond 2**53 in {join_names(names)} lose precision because the model receives "
        "float64",
        "To preserve exact values such as IDs, apply cast(str) in columns= in model.py",
    )
    return warning if names else None


def _loses_precision(value: object) -> bool:
    return isinstance(value, int | np.integer) and int(value) != float(value)
