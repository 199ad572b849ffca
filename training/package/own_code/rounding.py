"""Finds the integers that lose digits because a model's code gets all numbers as float64.

They get a warning instead of an error, since the code may ignore them or only need their size.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

import numpy as np

from tondo.training.package.arrays import Floats, Matrix
from tondo.training.package.columns import MatrixColumn
from tondo.training.package.file_columns import join_names
from tondo.training.package.fitted_types import FamilyRows
from tondo.training.package.own_code.main import NUMBER

_EXACT = 2**53


def rounded_in_rows(columns: Sequence[MatrixColumn], rows: FamilyRows) -> list[str]:
    """The names of the columns in which float64 changes an integer of the family's rows."""
    names = []
    for column in columns:
        if rows.dtype(column) == "int":
            values = rows.values(column).drop_null().to_numpy()
            if any(map(_is_rounded, values[np.abs(values) > _EXACT])):
                names.append(column.name)
    return names


def rounded_in_matrix(matrix: Matrix, numbers: Floats, kinds: Mapping[str, str]) -> set[str]:
    """The names of the columns in which ``split_kinds`` changed an integer to get ``numbers``."""
    is_large = np.abs(numbers) >= _EXACT
    if not is_large.any():
        return set()
    columns = [(index, name) for index, name in enumerate(kinds) if kinds[name] == NUMBER]
    return {
        name
        for (index, name), rows in zip(columns, is_large.T, strict=True)
        if any(map(_is_rounded, matrix[rows, index]))
    }


def rounding_remark(names: Collection[str]) -> str:
    """The warning about these columns; "" if there are none."""
    remark = (
        f"the model gets numbers as float64, which rounds the integers beyond 2**53 in "
        f"{join_names(names)}; if every digit matters, as in an id, pass them as text "
        "with cast(str) "
        "in columns= of model.py"
    )
    return remark if names else ""


def _is_rounded(value: object) -> bool:
    return isinstance(value, int | np.integer) and int(value) != float(value)
