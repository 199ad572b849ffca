"""Builds the rows and batches that are most likely to reveal a dependence on the batch."""

from __future__ import annotations

from collections.abc import Sequence

import numpy as np
import pyarrow as pa

from tondo.features.user_code.distinct_rows import Positions
from tondo.features.user_code.failures import RowFailure
from tondo.features.user_code.messages import ColumnResults
from tondo.features.values.dtypes import DType

_NUMBERS = (0, -1, -2.5, -40, 1, 2, 5, 10, 15, 20, 30, 50, 100)
_MAX_LEADING_ROWS, _REPEATED_ROWS = 8, 8


def with_edge_numbers(arrays: Sequence[pa.Array], dtypes: Sequence[DType]) -> list[pa.Array]:
    """Returns rows in which one argument is 0, negative or round, or [] if none is a number."""
    parts, rows = [], np.arange(len(_NUMBERS)) % len(arrays[0])
    for index, dtype in enumerate(dtypes):
        if dtype in ("int", "float"):
            part = [array.take(rows) for array in arrays]
            part[index] = pa.array(_NUMBERS).cast(arrays[index].type, safe=False)
            parts.append(part)
    return list(map(pa.concat_arrays, zip(*parts, strict=True)))


def leading_rows(alone: ColumnResults) -> list[int]:
    """Returns a row for each kind of result, since libraries infer types from the first row."""
    results, rows = alone.rows(), dict[object, int]()
    for row, _, result_type in alone.batches:
        if not isinstance(result := results[row], RowFailure):
            traits = [(value is None, not value, value != value) for value in result]
            rows.setdefault((result_type, *traits), row)
    return list(rows.values())[:_MAX_LEADING_ROWS]


def repeated_rows(rows: Positions, size: int) -> Positions:
    """Returns a batch in which a few rows are frequent, and the others rare."""
    rare = rows[: size // 4]
    return np.concatenate([rare, np.resize(rows[:_REPEATED_ROWS], size - len(rare))])
