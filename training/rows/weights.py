"""Reads the weights that ``Spine(weight=…)`` gives to rows."""

from __future__ import annotations

import numpy as np
import pyarrow as pa

from tondo.features.errors import BadInput
from tondo.training.package.arrays import Floats

WEIGHT = "__weight"
"""The column with each row's weight. Only the rows of a spine with a weight have it."""


def weights_to_float(values: pa.Array | pa.ChunkedArray) -> pa.Array | pa.ChunkedArray:
    """Converts the values of a weight to float64. Raises BadInput unless they are numbers."""
    kinds = (pa.types.is_integer, pa.types.is_floating, pa.types.is_decimal, pa.types.is_boolean)
    if not any(is_kind(values.type) for is_kind in kinds):
        raise BadInput(
            f"the spine's weight has the type {values.type}, but it must be a number",
            "Set Spine(weight=…) to a numeric column or expression.",
        )
    return values.cast(pa.float64(), safe=False)


def is_valid_weight(weights: Floats) -> np.typing.NDArray[np.bool_]:
    """Marks the weights that are finite and not negative."""
    return np.isfinite(weights) & (weights >= 0)


def row_weights(rows: pa.Table) -> Floats | None:
    """Returns the rows' weights, or None if they have none. Raises BadInput for invalid ones."""
    if WEIGHT not in rows.column_names:
        return None
    weights = np.asarray(rows[WEIGHT].to_numpy(), np.float64)
    if (is_invalid := ~is_valid_weight(weights)).any():
        example = rows[WEIGHT][int(is_invalid.argmax())].as_py()
        problem = "is null" if example is None else f"is {example!r}"
        raise BadInput(
            f"{is_invalid.sum():,} of {len(rows):,} rows have an invalid weight; one {problem}",
            "A weight must be a finite number, 0 or more. Replace the others in Spine(weight=…), "
            "or leave their rows out with where=.",
        )
    return weights
