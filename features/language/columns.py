"""The columns that functions compute with: NumPy for numbers and times, Arrow for the rest."""

from __future__ import annotations

import operator
from collections.abc import Iterable
from dataclasses import dataclass
from functools import reduce
from typing import Any, NamedTuple

import numpy as np
import numpy.typing as npt
import pyarrow as pa

from tondo.features.system.lazy_module import LazyModule
from tondo.features.values.dtypes import DType, to_arrow

pc = LazyModule("pyarrow.compute")  # slow to import, and defining features does not need it

Array = npt.NDArray[Any]
Mask = npt.NDArray[np.bool_]
Values = Any
"""A NumPy array for one of ``NUMPY_DTYPES``, and otherwise an Arrow array."""
FEW_ROWS = 64
"""Up to this size, which streams often have, the fixed cost of Arrow's kernels dominates."""
NUMPY_DTYPES: dict[DType, Any] = {
    "bool": np.bool_,
    "float": np.float64,
    "int": np.int64,
    "time": np.int64,
}


@dataclass(frozen=True, slots=True)
class MaskedColumn:
    """A column with its null and error masks. Masked values are unspecified."""

    values: Values
    nulls: Mask
    errors: Mask


class Result(NamedTuple):
    """A column implementation's result, for cases that need more than an array of values.

    ``deferred`` marks the rare rows of a NumPy result that the row implementation must compute.
    """

    values: Values
    nulls: Mask | None = None
    errors: Mask | None = None
    deferred: Mask | None = None


def storage_type(dtype: DType) -> pa.DataType:
    """Returns the Arrow type to compute with, in which times are integers."""
    return to_arrow(dtype.replace("time", "int"))


def from_array(array: pa.Array, dtype: DType) -> MaskedColumn:
    """Splits an Arrow array into values and a null mask."""
    if array.type != storage_type(dtype):
        array = array.cast(storage_type(dtype))
    values = to_numpy(array) if dtype in NUMPY_DTYPES else array
    return MaskedColumn(values, null_mask(array), np.zeros(len(array), dtype=bool))


def null_mask(array: pa.Array) -> Mask:
    """Returns which values of an Arrow array are null."""
    return to_numpy(array.is_null()) if array.null_count else np.zeros(len(array), dtype=bool)


def to_numpy(array: pa.Array) -> Array:
    """Converts numbers or booleans to NumPy, with zero for null."""
    if array.null_count:
        array = array.fill_null(False if pa.types.is_boolean(array.type) else 0)
    return np.asarray(array.to_numpy(zero_copy_only=False))


def as_arrow(values: Values, nulls: Mask | None = None) -> pa.Array:
    """Converts values to Arrow, with null in the masked rows."""
    if isinstance(values, np.ndarray):
        return pa.array(values, mask=nulls)
    if nulls is None or not nulls.any() or not (nulls & ~null_mask(values)).any():
        return values
    return values.take(pa.array(np.arange(len(values)), mask=nulls))


def to_python(values: Values) -> list[Any]:
    """Converts values to the objects that row implementations take."""
    if isinstance(values, np.ndarray):
        return list(values.tolist())
    if pa.types.is_string(values.type) and len(values) > FEW_ROWS:
        return list(values.to_numpy(zero_copy_only=False).tolist())
    return list(values.to_pylist(maps_as_pydicts="lossy"))


def select(mask: Mask, then: MaskedColumn, otherwise: MaskedColumn) -> MaskedColumn:
    """Takes each row from one of two columns."""
    choose = np.where if isinstance(then.values, np.ndarray) else pc.if_else
    return MaskedColumn(
        choose(mask, then.values, otherwise.values),
        np.where(mask, then.nulls, otherwise.nulls),
        np.where(mask, then.errors, otherwise.errors),
    )


def any_of(masks: Iterable[Mask]) -> Mask:
    """Returns the union of one or more masks."""
    return reduce(operator.or_, masks)
